//! `status` and `why`

use model::{
    message,
    request::{ApiError, ClusterStatus, ErrorCode, Request},
    status::Message,
    time::ClusterTime,
};

use super::Session;
use crate::{
    cmd::cluster::context,
    exit::{Code, Failure},
    output::{age, rows, table::Table},
};

/// `status`
///
/// # Errors
/// Those of the call.
pub async fn run(session: &Session) -> Result<Code, Failure> {
    let status: ClusterStatus = session.client()?.ask(Request::GetStatus).await?;
    session.print(&status, || text(&status, age::now()));
    context::warn_of_unknown(session, &status.members);
    Ok(Code::DONE)
}

/// `why REF`
///
/// # Errors
/// Those of the call.
pub async fn why(session: &Session, reference: String) -> Result<Code, Failure> {
    let messages: Vec<Message> = session.client()?.ask(Request::Explain(reference.clone())).await?;
    let sentences = Vec::from_iter(messages.iter().map(Message::to_string));
    if sentences.is_empty() {
        let reason = message!(NotFound { kind: "service, stack, task or node", name: reference });
        return Err(ApiError::new(ErrorCode::NotFound, reason).into());
    }
    session.print(&sentences, || sentences.join("\n"));
    Ok(Code::DONE)
}

fn text(status: &ClusterStatus, now: ClusterTime) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let reachable = || status.members.iter().filter(|member| member.voter && member.reachable);
    let hanging = reachable().filter(|member| member.disk_hangs).count();
    let needed = voters / 2 + 1;
    let quorum = match status.leader {
        Some(leader) if leader != status.answered_by => {
            "only the leader knows who is reachable, and all that waits: ask without --stale".into()
        }
        _ => quorum(reachable().count(), hanging, voters, needed),
    };
    let mut lines = vec![
        format!("cluster   {}", status.cluster),
        format!("leader    {}", leader(status)),
        format!("quorum    {quorum}"),
        format!(
            "state     index {}, term {}, told by manager {}",
            status.applied, status.term, status.answered_by
        ),
        format!("nodes     {} of {} ready", status.nodes_ready.0, status.nodes_ready.1),
        format!("services  {}", status.services),
        format!("tasks     {} of {} running", status.tasks_running.0, status.tasks_running.1),
    ];
    lines.extend(without_backup(&status.volumes_without_backup));
    lines.push(format!("\n{}", rows::members(&status.members, now)));
    lines.push(String::new());
    if status.waiting.is_empty() {
        lines.push("nothing waits".into());
    } else {
        let mut table = Table::new(["WAITING", "SINCE", "WHY"]);
        for waiting in &status.waiting {
            table.row([waiting.what.clone(), age::since(waiting.since, now), waiting.why.to_string()]);
        }
        lines.push(table.to_string());
    }
    lines.join("\n")
}

fn without_backup(volumes: &[String]) -> Option<String> {
    const SHOWN: usize = 10;
    let more = volumes.len().saturating_sub(SHOWN);
    let names = volumes[..volumes.len() - more].join(", ");
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!volumes.is_empty())
        .then(|| format!("volumes   no backup of {names}{more}: orchctl volume set NAME --backup SCHEDULE"))
}

fn leader(status: &ClusterStatus) -> String {
    let Some(leader) = status.leader else { return "none is known".into() };
    let member = status.members.iter().find(|member| member.member.id == leader);
    member.map_or_else(
        || leader.to_string(),
        |member| format!("{} ({}, {})", member.member.name, leader, member.member.address),
    )
}

/// `hanging`: those among the reachable whose disks hang.
fn quorum(reachable: usize, hanging: usize, voters: usize, needed: usize) -> String {
    let disks = if hanging > 0 { format!(" ({hanging} with a disk that hangs)") } else { String::new() };
    let heard = format!("{reachable} of {voters} managers reachable{disks}");
    match reachable.checked_sub(needed + hanging) {
        None => format!("LOST: {heard}, {needed} needed; reads work with --stale"),
        Some(0) if voters > 1 => format!("{heard}: the loss of one more stops changes"),
        Some(_) if voters == 1 => "1 manager: its loss stops changes".into(),
        Some(spare) => format!("{heard}, {spare} may fail"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quorum_line_says_what_may_still_fail() {
        assert!(quorum(3, 0, 3, 2).ends_with("1 may fail"));
        assert!(quorum(2, 0, 3, 2).contains("one more stops"));
        assert!(quorum(1, 0, 3, 2).starts_with("LOST"));
        assert!(quorum(1, 0, 1, 1).contains("1 manager"));
        assert!(quorum(3, 1, 3, 2).contains("one more stops"));
        assert!(quorum(3, 2, 3, 2).starts_with("LOST: 3 of 3 managers reachable (2 with a disk that hangs)"));
    }
}
