//! The managers' HTTP API, over the same connections: JSON about objects of any kind.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use model::{
    request::{ApiError, ErrorCode},
    validate::Problem,
};
use serde::Deserialize;
use serde_json::Value;
use tonic::client::GrpcService as _;

use super::{
    ATTEMPT_LIMIT, Attempts, Client, DEFAULT_DEADLINE, FIRST_PAUSE, MESSAGE_LIMIT, Manager, random, silent,
};
use crate::{exit::Failure, output};

/// One manager has so long for the answer to a change: it waits for others to agree.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// A refusal, as problem details.
#[derive(Debug, Deserialize)]
struct Refusal {
    code: ErrorCode,
    detail: String,
    #[serde(flatten)]
    reason: serde_json::Map<String, Value>,
    #[serde(default)]
    problems: Vec<Problem>,
}

impl Client {
    /// Asks the managers in turn until one answers, and again while none can decide. A change happens once, however often it is sent.
    ///
    /// # Errors
    /// The refusal, or that nobody could be asked.
    pub async fn rest(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), Failure> {
        let is_stale = self.stale && method == Method::GET;
        let (status, bytes) = self.exchange(method, path, body).await?;
        if is_stale && !self.stale_said.replace(true) {
            output::note("(what one manager has: newer changes may be missing)");
        }
        let answer = if bytes.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&bytes) };
        let answer = answer.map_err(|error| Failure::error(format!("{path}: {error}")))?;
        Ok((status, answer))
    }

    /// Reads what is no JSON, such as `/metrics`.
    ///
    /// # Errors
    /// As for [`rest`](Self::rest).
    pub async fn text(&self, path: &str) -> Result<String, Failure> {
        let (_, bytes) = self.exchange(Method::GET, path, None).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let deadline = self.deadline.unwrap_or_else(|| Instant::now() + DEFAULT_DEADLINE);
        let mut attempts = Attempts::new(&self.context, self.managers.len(), self.patience.get());
        let (is_read, key) = (method == Method::GET, random::id().to_string());
        let limit = if is_read { ATTEMPT_LIMIT } else { CHANGE_LIMIT };
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        loop {
            for _ in 0..self.managers.len() {
                let manager = self.current();
                let mut request = http::Request::builder().method(method.clone()).uri(path);
                request =
                    request.header(header::CONTENT_TYPE, "application/json").header("idempotency-key", &key);
                if is_read && self.stale {
                    request = request.header(header::CACHE_CONTROL, "max-stale");
                }
                if let Some(token) = self.token.as_ref().and_then(|token| token.to_str().ok()) {
                    request = request.header(header::AUTHORIZATION, token);
                }
                let request = request.body(tonic::body::Body::new(Full::new(body.clone())));
                let request = request.map_err(|error| Failure::invalid(format!("{path}: {error}")))?;
                match tokio::time::timeout(limit, send(manager, request)).await {
                    Err(_) => attempts.failed(manager.address.clone(), &silent())?,
                    Ok(Err(status)) => attempts.failed(manager.address.clone(), &status)?,
                    Ok(Ok((status, bytes))) if status.is_success() => return Ok((status, bytes)),
                    Ok(Ok((status, bytes))) => match refusal(status, &bytes)? {
                        error if matches!(error.code, ErrorCode::Unavailable | ErrorCode::NotLeader) => {
                            attempts.busy(error);
                        }
                        error => return Err(error.into()),
                    },
                }
                self.rotate();
            }
            attempts.round()?;
            if Instant::now() >= deadline {
                return Err(attempts.deadline(is_read));
            }
            tokio::time::sleep(FIRST_PAUSE).await;
        }
    }
}

async fn send(
    manager: &Manager,
    request: http::Request<tonic::body::Body>,
) -> Result<(StatusCode, Bytes), tonic::Status> {
    let mut channel = manager.channel.clone();
    let failed = |error: tonic::transport::Error| tonic::Status::from_error(Box::new(error));
    std::future::poll_fn(|cx| channel.poll_ready(cx)).await.map_err(failed)?;
    let answer = channel.call(request).await.map_err(failed)?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), MESSAGE_LIMIT).collect().await;
    Ok((status, body.map_err(tonic::Status::from_error)?.to_bytes()))
}

fn refusal(status: StatusCode, bytes: &[u8]) -> Result<ApiError, Failure> {
    let unreadable =
        |_| Failure::error(format!("the manager returned {status} without a description of the error"));
    let Refusal { code, detail, mut reason, problems } = serde_json::from_slice(bytes).map_err(unreadable)?;
    reason.insert("message".to_owned(), detail.into());
    let message = serde_json::from_value(reason.into()).map_err(unreadable)?;
    Ok(ApiError { problems, ..ApiError::new(code, message) })
}
