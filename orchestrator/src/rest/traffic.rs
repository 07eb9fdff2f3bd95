//! `/v1/traffic`: how many requests services get, how fast they answer and how many fail, over the last hour or day.

use axum::body::Bytes;
use model::{
    request::Request as Question,
    traffic::{Span, Traffic},
};
use serde::Deserialize;

use super::{Answered, Params, unexpected, written};
use crate::http::{Refusal, Viewer};

/// Of what, and how far back.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wish {
    service: Option<String>,
    span: Span,
}

/// `GET /v1/traffic`
pub async fn read(Viewer(caller): Viewer, Params(Wish { service, span }): Params<Wish>) -> Answered {
    let question = caller.with_rights(&format!("traffic {span:?} {service:?}")).await?;
    let made = async {
        let traffic: Traffic = caller.ask(Question::GetTraffic { of: service, span }).await?.try_into()?;
        serde_json::to_vec(&traffic).map(Bytes::from).map_err(|_| unexpected())
    };
    Ok(written(caller.rounds().answer(question, made).await.map_err(Refusal::from)?))
}
