//! The operations of scripts about stacks.
//!
//! - `file STACK NAME [job] OPTIONS` changes a service in the stack's Compose files, and `unfile STACK NAME` takes it out.
//! - `stack up STACK [prune]`, `stack back STACK [REVISION] [keep-migration]` and `stack rm STACK` begin a deployment.
//! - `stack show STACK` prints its revisions and services.

use std::fmt::Write as _;

use control::stack::{Facts, check, live, of_files, of_removal, of_rollback, rollback_target, start};
use model::{
    access::identity::Identity,
    command::{Command, StackChange},
    id::{Generation, MemberId},
    request::ApiError,
    service::{RestartCondition, job::JobPolicy},
    stack::{NAMESPACE, Stack, StackRollback},
};

use crate::{common::World, plain, set};

pub fn operate(world: &mut World, words: &[&str], at: &str, output: &mut String) {
    match words {
        ["file", stack, name, options @ ..] => {
            let files = world.files.entry((*stack).to_owned()).or_default();
            let mut spec =
                files.services.iter().find(|it| it.name == *name).cloned().unwrap_or_else(|| plain(name));
            spec.labels.insert(NAMESPACE.into(), (*stack).into());
            for option in options {
                match *option {
                    "job" => {
                        (spec.job, spec.template.restart.condition) =
                            (Some(JobPolicy::default()), RestartCondition::None)
                    }
                    _ => set(&mut spec, option, at),
                }
                files.counted.extend(option.starts_with("replicas=").then(|| spec.name.clone()));
            }
            match files.services.iter_mut().find(|it| it.name == *name) {
                Some(known) => *known = spec,
                None => files.services.push(spec),
            }
        }
        ["unfile", stack, name] => {
            world.files.get_mut(*stack).expect(at).services.retain(|it| it.name != *name)
        }
        ["stack", "show", name] => show(world, name, output),
        ["stack", verb, name, options @ ..] => {
            if let Err(error) = begin(world, verb, name, options) {
                writeln!(output, "  REFUSED: {:?}", error.message).expect("text");
            }
        }
        _ => panic!("{at}: no such operation"),
    }
}

fn begin(world: &mut World, verb: &str, name: &str, options: &[&str]) -> Result<(), ApiError> {
    let (store, by) = (world.store.clone(), Identity::Manager(MemberId(1)));
    let stack = live::find(&store, name);
    let (stack, files) = (stack.as_deref(), world.files.get(name).cloned().unwrap_or_default());
    let empty = of_removal(name, stack, &by, world.now);
    let revision = match verb {
        "up" => of_files(&store, stack, empty, &files, &Facts::default()),
        "back" => {
            let (to, keep_migration) =
                (options.iter().find_map(|it| it.parse().ok()), options.contains(&"keep-migration"));
            let options = StackRollback { to, keep_migration, ..StackRollback::default() };
            of_rollback(&store, empty, rollback_target(stack.expect("a stack"), &options)?, &options)?
        }
        _ => empty,
    };
    let deployment = start(&store, stack, revision, options.contains(&"prune"));
    check(&store, &deployment, &files.external_volumes)?;
    let none = Stack { name: name.into(), generation: Generation(0), deployments: Vec::new() };
    let adopted = stack
        .filter(|it| it.generation == Generation(0))
        .map(|it| it.deployments.clone())
        .unwrap_or_default();
    let added = [adopted, vec![deployment]].concat();
    world.must(Command::Stack(Box::new(StackChange {
        added,
        ..StackChange::new(stack.unwrap_or(&none), &by, store.time())
    })));
    world.deploy_stacks();
    Ok(())
}

fn show(world: &World, name: &str, output: &mut String) {
    for deployment in world.store.stack(name).into_iter().flat_map(|stack| &stack.deployments) {
        let (revision, progress) = (&deployment.revision, &deployment.progress);
        let why = progress.message.some().map(|why| format!(": {why:?}")).unwrap_or_default();
        writeln!(output, "  revision {} ({}) {}{why}", revision.number, revision.cause, progress.state)
            .expect("text");
    }
    let services = live::services(&world.store, name).map(|it| {
        let state =
            it.job.as_ref().map_or_else(|| format!("{:?}", it.spec.mode), |job| job.state.to_string());
        format!("{} {} {state}", it.spec.name, it.spec.template.container.image)
    });
    writeln!(output, "  [{}]", Vec::from_iter(services).join(", ")).expect("text");
}
