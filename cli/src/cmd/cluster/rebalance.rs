//! `rebalance`

use model::request::{Preview, PreviewedMove, Request, TaskFilter, TaskRow};

use crate::{
    args::Rebalance,
    cmd::Session,
    exit::{Code, Failure},
    output::{self, event::task_name, progress::Progress, table::Table},
    wait,
};

/// Runs it.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, rebalance: Rebalance) -> Result<Code, Failure> {
    let client = session.client()?;
    let (Preview { mut moved, .. }, mut index) =
        client.ask_at(Request::Preview(Box::new(Request::Rebalance))).await?;
    if !rebalance.preview {
        // With nothing to begin, the moves of an earlier one may still be under way.
        if !moved.is_empty() {
            index = client.change(Request::Rebalance).await?.1;
        }
        if !rebalance.wait.detach {
            let mut progress = Progress::new(rebalance.wait.quiet || session.global.json);
            let waited = wait::moved(&client, index, &mut progress);
            let waited = wait::bounded(&client, "the rebalance", waited).await;
            progress.finish();
            waited?;
            let all = Request::ListTasks(TaskFilter { all: true, ..TaskFilter::default() });
            correct(&mut moved, &client.ask::<Vec<TaskRow>>(all).await?).into_iter().for_each(output::warn);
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

/// Writes down where the replicas are now; returns a warning for each that did not get to its
/// place.
pub(crate) fn correct(moved: &mut [PreviewedMove], rows: &[TaskRow]) -> Vec<String> {
    let warning = |one: &mut PreviewedMove| {
        let slot = || rows.iter().filter(|row| task_name(&row.service, row.task.slot) == one.replica);
        let placed = slot().filter(|row| row.task.is_active() && row.task.node.is_some());
        let placed = placed.min_by_key(|row| row.node_down);
        let now = placed.map_or("no node", |row| &row.node);
        let is_successor = |row: &&TaskRow| {
            placed.is_some_and(|it| it.task.created < row.task.created) && row.task.node.is_some()
        };
        let successor = slot().filter(is_successor).max_by_key(|row| row.task.created);
        let advice = match successor.filter(|row| now == one.from && !row.task.observed.message.is_empty()) {
            Some(row) => {
                format!("its successor on {} did not serve: {}", row.node, row.task.observed.message)
            }
            None => "rebalance again".to_owned(),
        };
        let warning = format!("{} was to go to {}, and is on {now}: {advice}", one.replica, one.to);
        (std::mem::replace(&mut one.to, now.to_owned()) != now).then_some(warning)
    };
    moved.iter_mut().filter_map(warning).collect()
}
