//! `top`: the dashboard's first page in a terminal.
//!
//! `page` makes the lines, `screen` shows them and knows the keys.

mod page;
mod screen;

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use http::Method;
use model::{overview::Overview, traffic::Traffic};
use serde::Serialize;
use serde_json::Value;

use super::Session;
use crate::{
    args::Top,
    client::Client,
    exit::{Code, Failure},
};

/// Only a leader counts requests, and the page must not wait to say that there is none.
const TRAFFIC_WITHIN: Duration = Duration::from_secs(3);

/// What the managers say.
#[derive(Debug, Serialize)]
struct Seen {
    #[serde(flatten)]
    overview: Overview,
    /// `null`: nobody leads, or the managers do not count requests yet.
    traffic: Option<Traffic>,
}

impl Seen {
    async fn ask(client: &Client) -> Result<Self, Failure> {
        let traffic = tokio::time::timeout(TRAFFIC_WITHIN, get(client, "/v1/traffic"));
        let (overview, traffic) = tokio::join!(get(client, "/v1/overview"), traffic);
        let read = |error: serde_json::Error| {
            Failure::error(format!("the manager's answer cannot be read: {error}; its version may differ"))
        };
        Ok(Self {
            overview: serde_json::from_value(overview?).map_err(read)?,
            traffic: traffic.ok().and_then(|traffic| serde_json::from_value(traffic.ok()?).ok()),
        })
    }
}

async fn get(client: &Client, path: &str) -> Result<Value, Failure> {
    client.rest(Method::GET, path, None).await.map(|(_, answer)| answer)
}

/// Shows the cluster until somebody has seen enough; once where nobody can press a key.
///
/// # Errors
/// Those of the call.
pub async fn run(session: &Session, top: Top) -> Result<Code, Failure> {
    let client = session.client()?;
    let can_redraw = io::stdout().is_terminal()
        && io::stdin().is_terminal()
        && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
    if can_redraw && !top.once && !session.global.json {
        return screen::show(client, top.every).await;
    }
    let seen = Seen::ask(&client).await?;
    session.print(&seen, || {
        let lines = page::lines(&seen, "");
        lines.into_iter().map(|line| line.text).collect::<Vec<_>>().join("\n")
    });
    Ok(Code::DONE)
}
