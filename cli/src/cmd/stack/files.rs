//! Reads the Compose files of a command, and `stack check`.

use std::{collections::BTreeMap, ffi::OsString};

use compose::{Remark, Stack, Verdict};
use model::validate::lint_service;
use spec_flags::Local;

use crate::{
    args::ComposeFiles,
    cmd::Session,
    exit::{Code, Failure},
    output::{self, table::Table},
};

/// Reads a stack, and prints the remarks about its keys.
pub(super) fn read(files: &ComposeFiles, prune: bool) -> Result<Stack, Failure> {
    let stack = compose::read(&options(files), &Local)?;
    tell(&stack.remarks);
    stack.check_prune(prune)?;
    Ok(stack)
}

/// `stack check`
pub(super) fn check(session: &Session, files: &ComposeFiles, all: bool) -> Result<Code, Failure> {
    let (mut stack, problems) = compose::check(&options(files), &Local)?;
    let code = if problems.is_empty() { Code::DONE } else { Code::INVALID };
    if problems.is_empty() {
        advise(&stack);
    }
    stack.add_advice();
    let refused = problems
        .into_iter()
        .map(|problem| Remark { path: problem.path, verdict: Verdict::Refused(problem.message.to_string()) });
    stack.remarks.extend(refused);
    let shown = |remark: &&Remark| all || remark.verdict != Verdict::Honoured;
    let remarks: Vec<&Remark> = stack.remarks.iter().filter(shown).collect();
    session.print(&remarks, || checked(&stack, &remarks));
    Ok(code)
}

/// `stack config`
pub(super) fn config(session: &Session, files: &ComposeFiles) -> Result<Code, Failure> {
    let stack = compose::read(&options(files), &Local)?;
    let yaml = stack.to_yaml()?;
    session.print(&stack.resolved, || yaml.trim_end().to_owned());
    Ok(Code::DONE)
}

fn options(files: &ComposeFiles) -> compose::Options {
    // `env::vars` panics at a variable that is not UTF-8, whether the files name it or not.
    let as_text = |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
    let mut variables: BTreeMap<_, _> = std::env::vars_os().filter_map(as_text).collect();
    // Only shells set it, and Compose has it everywhere.
    if let Ok(directory) = std::env::current_dir() {
        variables.entry("PWD".into()).or_insert_with(|| directory.display().to_string());
    }
    compose::Options {
        files: files.files.clone(),
        name: files.stack.clone().unwrap_or_default(),
        profiles: files.profile.iter().cloned().collect(),
        variables,
        env_files: files.env_file.clone(),
    }
}

/// Says what means something else here, beside the result.
fn tell(remarks: &[Remark]) {
    for remark in remarks {
        match &remark.verdict {
            Verdict::Honoured | Verdict::NeedsGrant(_) | Verdict::Refused(_) => {}
            Verdict::Mapped(how) => output::note(format!("{}: {how}", remark.path)),
            Verdict::Ignored(instead) => output::warn(format!("{} has no effect: {instead}", remark.path)),
        }
    }
}

/// Warns as a first deployment does.
fn advise(stack: &Stack) {
    let services = stack.services.iter().map(|spec| ("service", &spec.name, spec));
    for (kind, name, spec) in services.chain(stack.crons.iter().map(|cron| ("cron", &cron.name, &*cron.job)))
    {
        lint_service(spec).iter().for_each(|advice| output::warn(format!("{kind} {name}: {advice}")));
    }
}

fn checked(stack: &Stack, remarks: &[&Remark]) -> String {
    let honoured = stack.remarks.iter().filter(|remark| remark.verdict == Verdict::Honoured).count();
    let mut table = Table::new(["KEY", "HERE", "REMARK"]);
    for remark in remarks {
        let (here, text) = match &remark.verdict {
            Verdict::Honoured => ("yes", ""),
            Verdict::Mapped(how) => ("in its way", how.as_str()),
            Verdict::Ignored(instead) => ("no effect", instead.as_str()),
            Verdict::NeedsGrant(what) => ("with a grant", what.as_str()),
            Verdict::Refused(why) => ("refused", why.as_str()),
        };
        table.row([remark.path.clone(), here.to_owned(), text.to_owned()]);
    }
    let sum = format!(
        "stack {}: {} services; {honoured} of {} keys mean here what they mean to Compose",
        stack.name,
        stack.services.len(),
        stack.remarks.len()
    );
    if table.is_empty() { sum } else { format!("{table}\n\n{sum}") }
}
