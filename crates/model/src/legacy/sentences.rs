//! Gives reasons to the sentences of releases up to 0.3, which had none.
//!
//! Those releases decided by the phrases below, so the phrases never changed. A sentence keeps its
//! words; it gets a reason only if a decision depends on that, and `Unknown` otherwise.

use crate::{message, status::message::Message};

const SKIPPED: &str = " skipped because their node is down or paused";

/// The message for a stored sentence, or for one from an agent of such a release.
pub fn translate(text: &str) -> Message {
    if text.is_empty() {
        return Message::NONE;
    }
    match last_note(text) {
        Some((before, note, meaning)) => translate(before).and(Message::translated(note, Some(&meaning))),
        None => Message::translated(text, meaning(text).as_ref()),
    }
}

/// The text before a note that has a meaning of its own, that note, and the meaning.
fn last_note(text: &str) -> Option<(&str, &str, Message)> {
    text.match_indices("; ").map(|(at, _)| at).chain([0]).find_map(|at| {
        let (before, note) = if at == 0 { ("", text) } else { (&text[..at], &text[at + 2..]) };
        let meaning = match note {
            "stopped from outside, by hand or with its engine" => message!(StoppedFromOutside),
            _ if note.starts_with("fetches ") => {
                message!(FetchingImage { image: "", nodes: "", more: 0_u64, cause: Message::NONE })
            }
            _ if note.contains("; fetches ") => return None,
            _ => counts(note)?,
        };
        Some((before, note, meaning))
    })
}

/// The end of a rollout that has left replicas out.
fn counts(text: &str) -> Option<Message> {
    if let Some(skipped) =
        text.strip_suffix("; they follow when it returns").and_then(|it| it.strip_suffix(SKIPPED))
    {
        return Some(message!(ReplicasSkipped { skipped: skipped.parse::<u64>().ok()? }));
    }
    let (failed, rest) = text.split_once(" failed")?;
    let skipped = if rest.is_empty() { "0" } else { rest.strip_prefix(", ")?.strip_suffix(SKIPPED)? };
    Some(message!(ReplicasFailed {
        failed: failed.parse::<u64>().ok()?,
        skipped: skipped.parse::<u64>().ok()?
    }))
}

fn meaning(text: &str) -> Option<Message> {
    of_task(text).or_else(|| of_node(text)).or_else(|| of_service(text))
}

fn of_task(text: &str) -> Option<Message> {
    Some(match text {
        "pulling the image" => message!(PullingImage),
        "short of CPU to reserve" => message!(InsufficientCpu),
        "short of memory to reserve" => message!(InsufficientMemory),
        _ if let Some(resource) = text.strip_prefix("short of ") => {
            message!(InsufficientResource { resource })
        }
        _ if let Some(path) = text.strip_prefix("bind source path does not exist on this node: ") => {
            message!(BindSourceMissing { path })
        }
        _ if text.ends_with(" (often: its machine or engine went down)") => {
            message!(FoundEnded { cause: Message::NONE })
        }
        _ if text.starts_with("its container does not end") => message!(ContainerDoesNotStop),
        _ if text.starts_with("replaced before the managers' restore or recovery") => {
            message!(ReplacedBeforeRestore { volume: "", service: "" })
        }
        _ if text.starts_with("image ") => message!(ImageUnavailable { image: "" }),
        _ if text.starts_with("its on-") && text.contains(" hook failed") => {
            message!(HookFailed { hook: "", detail: "" })
        }
        _ if text.starts_with("waits for its turn to pull: ") => message!(WaitsForPull),
        _ => return None,
    })
}

fn of_node(text: &str) -> Option<Message> {
    if let Some((certificate, rest)) =
        text.strip_prefix("the certificate ").and_then(|rest| rest.split_once(' '))
    {
        return Some(match rest.strip_prefix("is not for ").and_then(|rest| rest.split_once(';')) {
            Some((host, _)) => message!(CertificateWrongHost { certificate, host }),
            None if rest.starts_with("ended") => message!(CertificateExpired { certificate, date: "" }),
            None if rest.starts_with("ends") => message!(CertificateExpiring { certificate, date: "" }),
            None if certificate == "cannot" => return None,
            None => message!(CertificateUnusable { certificate, detail: rest }),
        });
    }
    if let Some((port, detail)) =
        text.strip_prefix("port ").and_then(|rest| rest.split_once(" cannot be opened: "))
    {
        return Some(message!(PortNotOpened { port: port.parse::<u64>().ok()?, detail }));
    }
    match text.strip_prefix("the disk of its ") {
        Some(detail) => Some(message!(DiskFull { owner: "", detail })),
        None => text
            .starts_with("containers run that its engine no longer lists")
            .then(|| message!(HiddenContainers)),
    }
}

fn of_service(text: &str) -> Option<Message> {
    let needed = text.strip_prefix("service ").and_then(|rest| rest.split_once(", which it needs, has "));
    Some(match text {
        _ if let Some((service, rest)) = needed => match rest.starts_with("gone back") {
            true => message!(DependencyRolledBack { service }),
            false => message!(DependencyNotReleased { service }),
        },
        _ if text.contains(" of a removed cron of this name goes on") => {
            message!(JobOfRemovedCron { job: "" })
        }
        _ if text.contains("may have moved before the managers' restore") => {
            message!(HomeUnknown { volume: "" })
        }
        _ if text.starts_with("updated ") => message!(UpdatedTemplate { release: "" }),
        _ if text.starts_with("scaled from ") => message!(Scaled { from: "", to: "" }),
        _ if text.starts_with("is being removed: ") => message!(Removing),
        _ if let Some(version) = text.strip_prefix("version ") => {
            message!(ItemUpdated { version: version.parse::<u64>().ok()? })
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Reason, ReasonCode::*};

    #[test]
    fn sentences_of_release_0_3_keep_their_words_and_get_their_reasons() {
        let skipped = "2 skipped because their node is down or paused; they follow when it returns";
        for (text, reasons) in [
            ("exited with code 3", &[Unknown][..]),
            (
                "ended by SIGTERM (exit code 143); stopped from outside, by hand or with its engine",
                &[Unknown, StoppedFromOutside],
            ),
            ("exited with code 0 (often: its machine or engine went down)", &[FoundEnded]),
            ("image app:2 is not on this node, and its pull policy is never", &[ImageUnavailable]),
            (
                "replaced before the managers' restore or recovery: volume db may have moved; then",
                &[ReplacedBeforeRestore],
            ),
            ("the disk of its engine has 3 MiB free", &[DiskFull]),
            ("port 80 cannot be opened: address in use", &[PortNotOpened]),
            (
                "the certificate web is not for a.example; clients refuse it: bring another one",
                &[CertificateWrongHost],
            ),
            ("1 failed", &[ReplicasFailed]),
            ("slot 1 on n1 failed: exit code 1", &[Unknown]),
            (
                "slot 1 on n1 failed; 1 failed, 2 skipped because their node is down or paused",
                &[Unknown, ReplicasFailed],
            ),
            (skipped, &[ReplicasSkipped]),
            (
                &format!("{skipped}; fetches app:2 on n1; last try: timeout"),
                &[ReplicasSkipped, FetchingImage],
            ),
            ("scaled from 1 replica to 3", &[Scaled]),
        ] {
            let message = translate(text);
            let parts = message.parts();
            assert_eq!(
                Vec::from_iter(parts.iter().filter_map(Message::reason).map(Reason::code)),
                reasons,
                "{text}"
            );
            assert_eq!(message.as_str(), text);
        }
    }
}
