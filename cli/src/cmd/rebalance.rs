//! `rebalance`

use model::request::{Preview, PreviewedMove, Request, TaskFilter, TaskRow};

use super::Session;
use crate::{
    args::Rebalance,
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
    let Preview { mut moved, .. } = client.ask(Request::Preview(Box::new(Request::Rebalance))).await?;
    if !rebalance.preview && !moved.is_empty() {
        let (_, index) = client.change(Request::Rebalance).await?;
        if !rebalance.wait.detach {
            let mut progress = Progress::new(rebalance.wait.quiet || session.global.json);
            let waited = wait::moved(&client, index, &mut progress);
            let waited = wait::bounded(&client, "the rebalance", waited).await;
            progress.finish();
            waited?;
            correct(
                &mut moved,
                &client.ask::<Vec<TaskRow>>(Request::ListTasks(TaskFilter::default())).await?,
            );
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

/// Writes down where the replicas are now, with a warning for each that did not get to its place.
fn correct(moved: &mut [PreviewedMove], rows: &[TaskRow]) {
    for one in moved {
        let is_it =
            |row: &&TaskRow| row.task.is_active() && task_name(&row.service, row.task.slot) == one.replica;
        let placed = rows.iter().filter(is_it).filter(|row| row.task.node.is_some());
        let now = placed.min_by_key(|row| row.node_down).map_or("no node", |row| &row.node);
        if now != one.to {
            output::warn(format!(
                "{} was to go to {}, and is on {now}: rebalance again",
                one.replica, one.to
            ));
            now.clone_into(&mut one.to);
        }
    }
}
