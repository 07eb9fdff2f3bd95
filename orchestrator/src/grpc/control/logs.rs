//! Logs, and what tasks use: the plan of streams that agents open, and then what comes on them. Any other manager hands the leader's
//! answer on.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
};

use futures_util::stream::FuturesUnordered;
use model::{
    node::session::LogFrame,
    request::{ApiError, Consistency, LogSource, Reply, Response as ApiResponse},
};
use proto::{
    codec::Message as _,
    v1::{CallReply, LogPiece, LogsReply, logs_reply::Item},
};
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

use super::{
    Answers, ApiRequest, Asker, Call, Control, ending, error_of, merge::Merge, of_reply, refused_status,
    status_of, to_reply,
};
use crate::streams::LogReader;

/// A plan, and the word that a log may not be read any more.
const LOGS_QUEUE: usize = 2;

impl Control {
    /// Where the lines of [`Logs`](ApiRequest::Logs) come from, and the frames, each with its source's place among those.
    ///
    /// # Errors
    /// As for [`answer`](Self::answer).
    pub async fn logs_for(
        &self,
        who: &Asker,
        request: &ApiRequest,
    ) -> Result<(Vec<LogSource>, impl Stream<Item = (usize, LogFrame)> + Send + use<>), ApiError> {
        let call = self.call_of(who, request, Consistency::Linearizable).await?;
        let mut items = self.reading_logs(call).await.map_err(error_of)?;
        let plan = items.next().await.unwrap_or_else(|| Err(status_of(ending()))).map_err(error_of)?;
        let Some(Item::Plan(plan)) = plan.item else {
            return Err(ApiError::internal("logs without a plan"));
        };
        let ApiResponse::LogPlan(sources) = of_reply(plan)?.response else {
            return Err(ApiError::internal("logs without a plan"));
        };
        let pieces = frames_or_ends(&sources, items);
        Ok((sources, pieces))
    }

    pub(super) async fn reading_logs(&self, call: Call) -> Result<Answers<LogsReply>, Status> {
        loop {
            let (mut answers, handle) = self.ask(&call, LOGS_QUEUE).await.map_err(status_of)?;
            let end = self.cancel_on_drop(&call, handle);
            let error = match answers.recv().await.unwrap_or_else(|| Err(ending())) {
                Ok(reply) => {
                    let refused = async move {
                        let _held = end;
                        match answers.recv().await {
                            Some(Err(error)) => error,
                            // Nobody will take it away.
                            _ => std::future::pending().await,
                        }
                    };
                    let lines = until_refused(self.log_lines(reply), refused);
                    return Ok(call.holding(lines));
                }
                Err(error) => error,
            };
            let error = match self.leader(&error) {
                Some(leader) => {
                    // Whoever reads slowly would hold up the calls that share a connection.
                    let mut client = self.forwarder.alone(&leader.address);
                    let reading = async { client.logs(self.onward(&call).await?).await };
                    match leader.stream(&call, reading, plan_of).await {
                        Ok(lines) => return Ok(call.holding(lines)),
                        Err(error) => error,
                    }
                }
                None => error,
            };
            if !self.may_retry(&call, &error).await {
                let plan = to_reply(Err(self.refusal(&call, error)));
                let refusal = tokio_stream::once(Ok(LogsReply { item: Some(Item::Plan(plan)) }));
                return Ok(Box::pin(refusal));
            }
        }
    }

    /// The plan, then the frames of all its sources as they come, or in the order of time where they say it.
    fn log_lines(&self, reply: Reply) -> Answers<LogsReply> {
        let mut readers = BTreeMap::new();
        if let ApiResponse::LogPlan(sources) = &reply.response {
            for (place, source) in sources.iter().enumerate() {
                if let Some(number) = source.stream {
                    readers.insert(place, self.context.streams.expect(number));
                }
            }
        }
        let plan = LogsReply { item: Some(Item::Plan(to_reply(Ok(reply)))) };
        let pieces = frames_of(readers).map(|(place, frame)| {
            let source = u32::try_from(place).expect("a plan has a bounded number of sources");
            let piece = LogPiece { source, frame: frame.to_bytes() };
            Ok(LogsReply { item: Some(Item::Piece(piece)) })
        });
        Box::pin(tokio_stream::once(Ok(plan)).chain(pieces))
    }
}

/// The frames that follow a plan. When the stream breaks, as with the leader's end, each source
/// that is still open ends with the reason: else a part of a log would pass for all of it.
fn frames_or_ends(
    sources: &[LogSource],
    items: Answers<LogsReply>,
) -> impl Stream<Item = (usize, LogFrame)> + Send + use<> {
    let mut open: BTreeSet<usize> =
        (0..sources.len()).filter(|place| sources[*place].stream.is_some()).collect();
    let frames = items.map(move |item| match item {
        Ok(LogsReply { item: Some(Item::Piece(piece)) }) => {
            let (place, frame) = (piece.source as usize, LogFrame::from_bytes(&piece.frame).ok());
            if matches!(frame, Some(LogFrame::End(_))) {
                open.remove(&place);
            }
            frame.map(|frame| (place, frame)).into_iter().collect()
        }
        Ok(_) => Vec::new(),
        Err(status) => {
            let end = LogFrame::End(Some(format!("the stream broke off: {}", error_of(status).message)));
            std::mem::take(&mut open).into_iter().map(|place| (place, end.clone())).collect()
        }
    });
    futures_util::StreamExt::flat_map(frames, tokio_stream::iter)
}

fn plan_of(reply: &LogsReply) -> Option<&CallReply> {
    match reply.item.as_ref()? {
        Item::Plan(plan) => Some(plan),
        Item::Piece(_) => None,
    }
}

/// The frames of all sources, each to its end.
fn frames_of(readers: BTreeMap<usize, LogReader>) -> impl Stream<Item = (usize, LogFrame)> + Send {
    let merge = Merge::of(readers.keys().copied());
    let reading = FuturesUnordered::new();
    futures_util::stream::unfold((merge, readers, reading), |(mut merge, mut idle, mut reading)| async move {
        loop {
            if let Some(next) = merge.next() {
                return Some((next, (merge, idle, reading)));
            }
            for (place, mut reader) in idle.extract_if(.., |place, _| !merge.is_waiting(*place)) {
                reading.push(async move {
                    let frame = reader.next().await;
                    (place, reader, frame)
                });
            }
            let (place, reader, frame) = reading.next().await?;
            if !matches!(frame, LogFrame::End(_)) {
                idle.insert(place, reader);
            }
            if let Some(frame) = merge.take(place, frame) {
                return Some(((place, frame), (merge, idle, reading)));
            }
        }
    })
}

/// Log lines until there are no more, or until they may not be read any more.
fn until_refused(
    lines: Answers<LogsReply>,
    refused: impl Future<Output = ApiError> + Send + 'static,
) -> Answers<LogsReply> {
    let refused: Pin<Box<dyn Future<Output = ApiError> + Send>> = Box::pin(refused);
    Box::pin(futures_util::stream::unfold(Some((lines, refused)), |open| async move {
        let (mut lines, mut refused) = open?;
        tokio::select! {
            biased;
            error = &mut refused => Some((Err(refused_status(error)), None)),
            line = lines.next() => line.map(|line| (line, Some((lines, refused)))),
        }
    }))
}

#[cfg(test)]
mod tests {
    use model::id::TaskId;

    use super::*;

    #[tokio::test]
    async fn a_stream_that_breaks_ends_each_source_that_was_open() {
        let source = |stream| LogSource {
            stream,
            task: TaskId(1),
            label: String::new(),
            node: String::new(),
            missing: None,
        };
        let whole = LogPiece { source: 0, frame: LogFrame::End(None).to_bytes() };
        let items = [Ok(LogsReply { item: Some(Item::Piece(whole)) }), Err(Status::unavailable("gone"))];
        let sources = [source(Some(1)), source(None), source(Some(2))];
        let frames: Vec<_> = frames_or_ends(&sources, Box::pin(tokio_stream::iter(items))).collect().await;
        assert!(matches!(frames[..], [(0, LogFrame::End(None)), (2, LogFrame::End(Some(_)))]), "{frames:?}");
    }
}
