//! Reasons about stacks and their deployments.

#[rustfmt::skip]
macro_rules! stacks { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AnonymousVolumeInTheWay { service: String, target: String } =>
        "service {service} has to be removed before the new services start, and a rollback could not restore its \
         anonymous volume at {target}; confirm that with orchctl service rm {service}";
    CertificateChangedAtOnce { secret: String } =>
        "published ports present the new certificate {secret} at once, and a rollback keeps it";
    ChangedByHand { service: String } =>
        "service {service} was changed or removed during the deployment: orchctl service history {service}";
    ComposeTooLarge =>
        "the Compose files need too much memory or time to be read; check their variables, anchors and \
         includes";
    CronStaysSuspended { cron: String } => "cron {cron} stays suspended: orchctl cron resume {cron}";
    DataLeftBehind { service: String, former: String, data: String, target: String, advice: String } =>
        "service {service} would start without the data that service {former} has in {data} at {target}: \
         {advice}, or confirm a fresh start with orchctl service rm {former}";
    DependencyPruned { object: String, service: String } =>
        "{object} needs {service}, and starts no new container without it";
    DeployedImageKept { service: String, image: String, file_image: String } =>
        "service {service} keeps its deployed image {image} until the files name another one than {file_image}";
    DeploymentIs { stack: String, revision: u64, state: String } => "revision {revision} of stack {stack}: {state}";
    DeploymentOfOthers { stack: String, revision: u64, by: String } =>
        "revision {revision} of stack {stack} by {by} has not ended, and you may not roll it back; wait \
         for its end";
    DeploymentRuns { stack: String, revision: u64 } =>
        "revision {revision} of stack {stack} is being deployed; orchctl stack history {stack} shows its progress";
    DeploymentWaits { object: String } => "waiting for {object}";
    DirectoryHasTwoWriters { former: String, service: String, target: String } =>
        "services {former} and {service} would both write to {target}: add --prune";
    ExternalMissing { kind: String, name: String, command: String } => "there is no {kind} {name}: {command}";
    ExternalVolumeNotFound { volume: String, command: String } =>
        "external volume {volume} not found on any node: check its name in orchctl volume ls, or start with an \
         empty volume: {command}";
    JobAheadOfFreeze { job: String, service: String } =>
        "job {job} would run now, and service {service}, which needs it, has a replica on a frozen node and would \
         follow only when the freeze ends (orchctl freeze ls)";
    JobFailedInStack { job: String } => "job {job} has failed";
    LaterDeployment { revision: u64 } => "revision {revision} was deployed before this deployment ended";
    MigrationSince { service: String, release: u64, revision: u64 } =>
        "release {release} of service {service} came with a migration, which a rollback does not undo; if \
         revision {revision} works with the database as it is now, add --keep-migration";
    MountReplaced { service: String, target: String, new: String, old: String, advice: String } =>
        "service {service} gets {new} at {target}; its data stays in {old}{advice}";
    NameOfOtherStack { kind: String, name: String } =>
        "there is a {kind} {name} that is not of this stack: choose another name";
    NetworkKeepsLabels { network: String, label: String } =>
        "network {network} does not get the label {label}, because networks never change; give it another name";
    NetworkStaysInternal { network: String, internal: bool } =>
        "network {network} cannot change to internal: {internal}; give it another name, or remove the stack first";
    NoEarlierRevision { stack: String } =>
        "stack {stack} has no earlier good revision; orchctl stack history {stack} lists those that --to can name";
    NotDeclared { object: String } => "{object} is not declared any more; --prune removes it";
    NotPruned { object: String } => "{object} stays";
    NotReadyInTime { service: String } => "service {service} is not ready";
    OlderVersionKept { service: String, kind: String, name: String, version: u64, newest: u64 } =>
        "service {service} keeps version {version} of {kind} {name}, whose newest is {newest}; orchctl {kind} \
         update with that value brings it";
    PruneMakesRoom { services: String } =>
        "the files do not declare {services} any more; deploy with --prune to make room";
    Pruned { object: String } => "{object} is not declared any more and was removed";
    RevisionNotKept { stack: String, revision: u64 } =>
        "stack {stack} has no revision {revision} to roll back to; see orchctl stack history {stack}";
    RolledBackAlready { revision: u64 } =>
        "revision {revision} was rolled back already, so this restores the good revision before the current \
         one; --once prevents that";
    RunOutlivesCron { job: String } => "job {job} continues without the removed services: orchctl job rm {job}";
    ServiceHasFailed { service: String } => "service {service} has ended with a failure";
    ServicePaused { service: String } => "the update of service {service} is paused";
    ServiceRolledBack { service: String } => "service {service} was rolled back";
    ServicesNotReady { services: String } => "not ready: {services}";
    SpecAdvice { object: String, advice: String } =>
        "{object}: {advice}";
    StackDrifted { objects: String } => "changed since the deployment: {objects}";
    StackFailed { stack: String, revision: u64 } => "revision {revision} of stack {stack} has failed";
    StackHeldByData { service: String, stack: String } =>
        "the stack is not rolled back, because the new release of service {service} has changed its data; if the \
         previous release works with that data: orchctl stack rollback {stack}";
    StackHeldByMigration { service: String, stack: String } =>
        "the stack is not rolled back, because a migration has run for service {service}; if the previous \
         release works with the database as it is now: orchctl stack rollback {stack} --keep-migration";
    StackHeldByOutage { service: String, stack: String } =>
        "the stack is not rolled back, because the previous release of service {service} was down; to roll back \
         all the same: orchctl stack rollback {stack}";
    StackPauseAdvice { service: String, stack: String } =>
        "fix the cause and run orchctl deploy resume {service}, deploy again, or run orchctl stack rollback {stack}";
    StackRemovedInPart { stack: String } =>
        "the rest of stack {stack} is removed; repeat orchctl stack rm {stack} when nothing uses these";
    StackRolledBack { stack: String, revision: u64 } =>
        "revision {revision} of stack {stack} was rolled back";
    StackUnchanged { stack: String } => "nothing of stack {stack} was changed";
    StepRefused { object: String } => "{object} is refused";
    TagNotChecked { service: String } => "service {service} is not updated for its tag";
    UsedByRevision { revision: u64 } => "a rollback to revision {revision} would need it";
    ValueOfOtherStack { kind: String, name: String } =>
        "there is a {kind} {name} with another value that is not of this stack: choose another name, or write \
         external: true";
    ValueReachesOthers { kind: String, name: String, services: String } =>
        "the new value of {kind} {name} goes to {services} outside these files at once, and a rollback keeps it";
    ValuesNotCompared =>
        "values of variables, secrets and configs are not compared, and policies are not checked: that takes the \
         right to deploy this stack";
}}}
pub(super) use stacks;
