//! The top-level `jobs`. Each schedule of a job becomes a cron; a job without one becomes a suspended cron, which
//! `orchctl cron run-now` starts.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{
    flags::OWN,
    section::{Notes, Section, Verdict, scalar},
};

/// Keys that only a service has.
const OF_SERVICES: [&str; 4] = ["container_name", "deploy", "restart", "scale"];

/// Rewrites the jobs as services with a schedule in `x-orch`, and returns their names.
pub(super) fn as_services(tree: &mut Map<String, Value>, notes: &Notes<'_>) -> BTreeSet<String> {
    let jobs = tree.remove("jobs").unwrap_or_default();
    let Value::Object(jobs) = jobs else {
        Section::new("jobs", jobs, notes);
        return BTreeSet::new();
    };
    let names: BTreeSet<String> = jobs.keys().cloned().collect();
    let services = tree.entry("services").or_insert(Value::Null);
    if services.is_null() {
        *services = json!({});
    }
    let (Some(services), mut added) = (services.as_object_mut(), BTreeSet::new()) else { return names };
    for (name, mut job) in jobs {
        let path = format!("jobs.{name}");
        check(&path, &job, &names, notes);
        let triggers = job.as_object_mut().and_then(|job| job.remove("triggers")).unwrap_or_default();
        for (position, flags) in
            schedules(Section::new(&format!("{path}.triggers"), triggers, notes)).into_iter().enumerate()
        {
            let name = if position == 0 { name.clone() } else { format!("{name}-{}", position + 1) };
            let mut service = job.as_object().cloned().unwrap_or_default();
            let own = service.remove(OWN).and_then(|own| own.as_object().cloned()).unwrap_or_default();
            service.insert(OWN.to_owned(), flags.into_iter().chain(own).collect());
            match services.contains_key(&name) {
                true => notes.problem(&path, format!("a service is called {name} too; rename one of them")),
                false => drop((services.insert(name.clone(), service.into()), added.insert(name))),
            }
        }
    }
    added
}

fn check(path: &str, job: &Value, jobs: &BTreeSet<String>, notes: &Notes<'_>) {
    for key in OF_SERVICES.into_iter().filter(|key| !job[key].is_null()) {
        notes.problem(&format!("{path}.{key}"), "only a service has this key");
    }
    let listed = job["depends_on"].as_array().into_iter().flatten().filter_map(scalar);
    let mapped = job["depends_on"].as_object().into_iter().flat_map(|all| all.keys().cloned());
    for other in listed.chain(mapped).filter(|other| jobs.contains(other)) {
        notes.problem(
            &format!("{path}.depends_on"),
            format!("a job cannot wait for job {other}; run both commands in one job"),
        );
    }
}

/// The flags of `cron set` for each cron of a job.
fn schedules(mut triggers: Section<'_>) -> Vec<Map<String, Value>> {
    let (notes, path) = (triggers.notes, triggers.at("schedule"));
    let (manual, entries) = (triggers.flag("manual"), triggers.list("schedule"));
    if manual == Some(false) {
        notes.remark(
            &triggers.at("manual"),
            Verdict::Mapped("whoever may change the cron may also run it".to_owned()),
        );
    }
    if entries.len() > 1 {
        notes.remark(
            &path,
            Verdict::Mapped("each schedule is a cron of its own, so their runs may overlap".to_owned()),
        );
    }
    let mut all = Vec::from_iter(entries.into_iter().enumerate().map(|(position, entry)| {
        let entry = scalar(&entry).map_or(entry, |cron| json!({ "cron": cron }));
        schedule(Section::new(&format!("{path}[{position}]"), entry, notes))
    }));
    if all.is_empty() {
        match manual {
            Some(_) => notes.remark(
                &triggers.path,
                Verdict::Mapped("a suspended cron; orchctl cron run-now starts it".to_owned()),
            ),
            None => notes.problem(&triggers.path, "a job needs a schedule, or manual: true"),
        }
        all.push(Map::from_iter([
            ("schedule".to_owned(), "0 0 1 1 *".into()),
            ("suspended".to_owned(), true.into()),
        ]));
    }
    triggers.finish();
    all
}

fn schedule(mut section: Section<'_>) -> Map<String, Value> {
    if section.choice("concurrency", &[("forbid", false), ("queue", true)]) == Some(true) {
        let how = "a run that is due while the previous one goes on is skipped, not queued";
        section.notes.remark(&section.at("concurrency"), Verdict::Mapped(how.to_owned()));
    }
    let missed = section.choice("missed_fires", &[("one", "24h"), ("skip", "skip")]).unwrap_or("24h");
    let flags = [
        ("schedule", section.text("cron").unwrap_or_default()),
        ("tz", section.text("timezone").unwrap_or_else(|| "UTC".to_owned())),
        ("missed", missed.to_owned()),
    ];
    section.finish();
    flags.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()
}

/// The path of a key as the files have it, for one that was read as a service's.
pub(super) fn path_in_files(path: &mut String, jobs: &BTreeSet<String>) {
    let is_of = |rest: &str, job: &String| {
        rest.strip_prefix(job.as_str()).is_some_and(|end| end.is_empty() || end.starts_with(['.', ':']))
    };
    if path.strip_prefix("services.").is_some_and(|rest| jobs.iter().any(|job| is_of(rest, job))) {
        path.replace_range(.."services".len(), "jobs");
    }
}
