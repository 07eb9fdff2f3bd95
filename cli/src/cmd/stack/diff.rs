//! `stack diff` and `stack drift`: prints what the managers have compared.

use std::collections::BTreeMap;

use compose::{Stack, short};
use model::{
    request::{Difference, DifferenceKind, Preview, PreviewedTask, Request, StackPlan},
    stack::{Cause, StackAction, StackObjectKind, StackRequest},
    status::{Message, ReasonCode},
};
use serde_json::{Value, json};

use super::{
    fields::{self, Field},
    view,
};
use crate::{
    args::ShowValues,
    cmd::Session,
    exit::{Code, Failure},
    output::{self, redact::Redaction},
};

/// Prints a dry run of a deployment. Returns whether the deployment would change anything.
pub(super) async fn diff(
    session: &Session,
    stack: &Stack,
    prune: bool,
    shown: ShowValues,
) -> Result<bool, Failure> {
    let action = StackAction::Deploy { spec: Box::new(stack.spec()), prune };
    let request = StackRequest { name: stack.name.clone(), action, dry_run: true };
    let plan: StackPlan = session.client()?.ask(Request::Stack(Box::new(request))).await?;
    let is_in_plan = |note: &&Message| note.is(ReasonCode::NotDeclared);
    plan.notes.iter().filter(|note| !is_in_plan(note)).map(Message::as_str).for_each(output::warn);
    let changes = plan.differences.iter().any(|it| prune || it.kind != DifferenceKind::Surplus);
    let refusal = plan.refusal.clone().map(|error| Failure::from(error).to_string());
    let mut document = document(stack, &plan, shown);
    (document["changes"], document["refusal"]) = (changes.into(), json!(refusal));
    session.print(&document, || {
        let mut lines =
            Vec::from_iter(plan.differences.iter().flat_map(|it| lines(&stack.name, it, prune, shown)));
        lines.extend(lines.is_empty().then(|| "nothing to change".to_owned()));
        lines.extend(refusal.map(|why| format!("the deployment would be refused: {why}")));
        lines.join("\n")
    });
    Ok(changes)
}

/// `stack drift`
pub(super) async fn drift(session: &Session, stack: &str, shown: ShowValues) -> Result<Code, Failure> {
    let client = session.client()?;
    let (view, _) = view(&client, stack).await?;
    let denied = || {
        let why = match client.is_bearer() {
            true => "a deploy token cannot read drift; use orchctl stack diff".to_owned(),
            false => format!(
                "stack {stack} belongs to another team; comparing it takes that team's role or its team-viewer role"
            ),
        };
        Failure::new(Code::DENIED, why)
    };
    let drift = view.details.and_then(|details| details.drift).ok_or_else(denied)?;
    if view.deployments.iter().all(|it| it.trigger == Cause::Adopted) {
        output::warn(format!(
            "stack {stack} has no deployed revision to compare with; see orchctl stack diff"
        ));
    }
    // A difference leads from the present state to the revision.
    let since = |difference: &Difference| {
        Vec::from_iter(changed_fields(difference, shown).into_iter().map(|it| Field {
            before: it.after,
            after: it.before,
            ..it
        }))
    };
    let document = BTreeMap::from_iter(drift.iter().map(|it| (&it.object.name, since(it))));
    session.print(&document, || {
        let lines = drift.iter().flat_map(|it| {
            let what = if it.kind == DifferenceKind::Create { "removed" } else { "changed" };
            let head = format!(
                "{} {} was {what} since the last deployment",
                it.object.kind,
                short(&it.object.name, stack)
            );
            std::iter::once(head).chain(since(it).into_iter().map(|field| format!("    {field}")))
        });
        if drift.is_empty() {
            format!("stack {stack} is as it was deployed")
        } else {
            Vec::from_iter(lines).join("\n")
        }
    });
    Ok(if drift.is_empty() { Code::DONE } else { Code::ERROR })
}

fn changed_fields(difference: &Difference, shown: ShowValues) -> Vec<Field> {
    let field = |path, before: &str, after: &str| Field {
        path,
        before: Some(before.into()),
        after: Some(after.into()),
    };
    match (&difference.specs, &difference.crons) {
        (Some((live, wanted)), _) => {
            let mut all = fields::of_service(live, wanted, shown);
            let tag = format!("tag {}", wanted.template.container.image);
            all.extend(difference.is_tag_moved.then(|| field(tag, "an earlier image", "what it is now")));
            all.extend(difference.has_failed.then(|| field("state".to_owned(), "failed", "running")));
            all
        }
        (_, Some((Some(live), wanted))) => fields::of_cron(live, wanted, shown),
        _ => Vec::new(),
    }
}

fn lines(stack: &str, difference: &Difference, prune: bool, shown: ShowValues) -> Vec<String> {
    let Difference { object, kind, effect, followers, .. } = difference;
    let (name, is_service) = (short(&object.name, stack), object.kind == StackObjectKind::Service);
    let mut lines = vec![match kind {
        DifferenceKind::Create if is_service => format!("+ service {name}"),
        DifferenceKind::Create => format!("+ {object}"),
        DifferenceKind::Update if is_service => format!("~ service {name}"),
        DifferenceKind::Update if object.kind.item().is_some() => {
            format!("~ {object}: another value; the replicas that mount it are replaced")
        }
        DifferenceKind::Update => format!("~ {object}"),
        DifferenceKind::Replace => format!("~ job {name}: it is removed and runs again"),
        DifferenceKind::Surplus if prune => format!("- {object}"),
        DifferenceKind::Surplus => format!("- {object}: no longer declared; stays unless deploy --prune"),
    }];
    lines.extend(changed_fields(difference, shown).iter().map(|field| format!("    {field}")));
    lines.extend(effect.iter().map(|effect| format!("    {}", effect_of(effect))));
    if !followers.is_empty() {
        lines.push(format!(
            "    also those of {}: at once, and even if the deployment fails",
            followers.join(", ")
        ));
    }
    lines
}

fn effect_of(Preview { replaced, stopped, .. }: &Preview) -> String {
    let place = |task: &PreviewedTask| match &task.node {
        Some(node) => format!("{} on {node}", task.slot),
        None => task.slot.to_string(),
    };
    let list = |tasks: &[PreviewedTask]| tasks.iter().map(place).collect::<Vec<_>>().join(", ");
    match (&replaced[..], &stopped[..]) {
        ([], []) => "no replica is replaced".to_owned(),
        (replaced, []) => format!("replaces replica {}", list(replaced)),
        ([], stopped) => format!("stops replica {}", list(stopped)),
        (replaced, stopped) => format!("replaces replica {}; stops {}", list(replaced), list(stopped)),
    }
}

/// The output of `--json`.
fn document(stack: &Stack, plan: &StackPlan, shown: ShowValues) -> Value {
    let (surplus, changing): (Vec<_>, Vec<_>) =
        plan.differences.iter().partition(|it| it.kind == DifferenceKind::Surplus);
    let services = stack.services.iter().map(|spec| {
        let difference = changing.iter().find(|it| it.object == StackObjectKind::Service.named(&spec.name));
        let change = match difference.map(|it| it.kind) {
            Some(DifferenceKind::Create) => "create",
            Some(DifferenceKind::Update) => "update",
            Some(DifferenceKind::Replace) => "again",
            Some(DifferenceKind::Surplus) | None => "same",
        };
        json!({ "name": spec.name, "change": change, "fields": difference.map(|it| changed_fields(it, shown)).unwrap_or_default() })
    });
    let crons = changing.iter().filter_map(|difference| {
        let mut tree = json!(difference.crons.as_ref()?.1);
        Redaction { kind: "cron", show_values: shown.show_values }.apply("", &mut tree);
        Some(json!([tree, changed_fields(difference, shown)]))
    });
    let values =
        changing.iter().filter(|it| it.object.kind.item().is_some() && it.kind == DifferenceKind::Update);
    let values = BTreeMap::from_iter(values.map(|it| (it.object.to_string(), &it.followers)));
    let effects = changing.iter().filter_map(|it| Some((&it.object.name, Ok(it.effect.as_ref()?))));
    let refused = plan
        .refused
        .as_ref()
        .zip(plan.refusal.as_ref())
        .map(|(object, error)| (&object.name, Err(error.message.to_string())));
    let names =
        |kind| Vec::from_iter(surplus.iter().filter(|it| it.object.kind == kind).map(|it| &it.object.name));
    let items = surplus.iter().filter_map(|it| Some((it.object.kind.item()?, &it.object.name)));
    json!({
        "services": Vec::from_iter(services),
        "crons": Vec::from_iter(crons),
        "values": Vec::from_iter(values.keys()),
        "others": values,
        "effects": BTreeMap::from_iter(effects.chain(refused)),
        "surplus": {
            "services": names(StackObjectKind::Service),
            "crons": names(StackObjectKind::Cron),
            "networks": names(StackObjectKind::Network),
            "items": Vec::from_iter(items),
        },
    })
}
