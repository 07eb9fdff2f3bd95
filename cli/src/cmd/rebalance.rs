//! `rebalance`

use model::request::{Preview, Request};

use super::Session;
use crate::{
    args::Rebalance,
    exit::{Code, Failure},
    output::{progress::Progress, table::Table},
    wait,
};

/// Runs it.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, rebalance: Rebalance) -> Result<Code, Failure> {
    let client = session.client()?;
    let Preview { moved, .. } = client.ask(Request::Preview(Box::new(Request::Rebalance))).await?;
    if !rebalance.preview && !moved.is_empty() {
        let (_, index) = client.change(Request::Rebalance).await?;
        if !rebalance.wait.detach {
            let mut progress = Progress::new(rebalance.wait.quiet || session.global.json);
            let waited = wait::moved(&client, index, &mut progress);
            let waited = wait::bounded(&client, "the rebalance", waited).await;
            progress.finish();
            waited?;
        }
    }
    session.print(&moved, || {
        if moved.is_empty() {
            return "no replica can move to a better place. Left alone are those that stop before their successor starts, keep data on \
                their node, have a --placement-pref, or are being released or frozen".to_owned();
        }
        let mut table = Table::new(["REPLICA", "FROM", "TO"]);
        for one in &moved {
            table.row([one.replica.clone(), one.from.clone(), one.to.clone()]);
        }
        table.to_string()
    });
    Ok(Code::DONE)
}
