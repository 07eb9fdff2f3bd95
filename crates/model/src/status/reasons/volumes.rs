//! Reasons about volumes, their backups, moves and failovers.

#[rustfmt::skip]
macro_rules! volumes { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AboutService { name: String } => "service {name}";
    AgentCannotReadSnapshots { node: String, volume: String } =>
        "the agent of node {node} is outdated and cannot read the newest snapshots of volume {volume}; \
         upgrade the agent, or choose another node";
    AllNodesTried => "no node is left to try";
    AnonymousVolumeReplaces { left: String, target: String } =>
        "an empty anonymous volume would replace {left} at {target}; keep {left}, or confirm a fresh start \
         with --movable (in a Compose file: x-orch.movable)";
    BackupAfterRemoval => "a backup takes over once that volume is removed";
    BackupHomeRemoved { volume: String } =>
        "the home of volume \"{volume}\" was removed or is not known: orchctl volume set-home {volume} \
         NODE. A backup of files is restored before that, with --to NODE";
    BackupHomeUnknown { volume: String } =>
        "volume {volume} may have moved before the managers' restore or recovery, and an old copy would \
         become its newest snapshot; first name the node that has it (orchctl volume set-home {volume} \
         NODE) and start its service";
    BackupInProgress { volume: String, whom: String } => "volume {volume} is being backed up by {whom}";
    BackupLastTry { detail: String } => "the last try: {detail}";
    BackupOfOtherCopy { volume: String, home: String, node: String } =>
        "volume \"{volume}\" is on node \"{home}\": a snapshot of the copy on \"{node}\" would be taken \
         for its newest one";
    BackupTimeInvalid { id: String, time: String } => "the time of backup {id} is not understood: {time}";
    BackupTooOld => "the last good backup is too old";
    BackupsSuspended { volume: String, flags: String } =>
        "its scheduled backups are suspended, since it was removed, lost, restored in part or got another \
         home; they go on after `orchctl volume backup {volume}` if the data there is right, or else after \
         `orchctl volume restore {volume}{flags}`";
    ConfirmReplicaStart { start: Message, command: String, volume: String, node: String } =>
        "to start this replica with {start}: {command}";
    ConfirmStart { start: Message, command: String, volume: String, node: String } =>
        "to start with {start}: {command}";
    ConstraintExcludesData { constraint: String } => "the constraint {constraint} excludes that node";
    ConstraintExcludesVolume { node: String, volume: String, constraint: String } =>
        "node {node} has volume {volume}, which this service uses, and {constraint} excludes it; to take \
         the data along, remove the constraints first, then orchctl volume move {volume} --to NODE; if its \
         newest data is elsewhere already: orchctl volume set-home {volume} NODE";
    CopiesUnassigned { holders: Message, volume: String } =>
        "{holders}, and it is not known which replica had which; remove copies that are too many (orchctl \
         volume rm {volume} --node NODE), or declare one service for each replica, with a constraint for \
         its node";
    CopyNameTaken { name: String, service: String } =>
        "its copy would be in volume {name}, which is {service}'s";
    CopyOnNode { node: String } => "the copy on node {node}";
    CronCannotFollow { name: String, node: String } =>
        "cron {name} could not run on node {node}: change its constraints first";
    DataRemoved { user: String } => "the data of {user} was removed from its node";
    DockerSharedLabel { cause: Message, label: String } =>
        "{cause}. With docker, the service label {label}=true allows several writers";
    EmptyVolume => "an empty volume";
    ExternalVolumeMissing { volume: String, node: String } =>
        "volume {volume} is external, and does not exist on node {node}";
    ExternalVolumeNowhere { volume: String } =>
        "volume {volume} is external, and no node has a copy for this replica";
    FailedOver { to: String, lost: String, data: String, left: String, volume: String } =>
        "node {to} took over from node {lost}: {data}. {left} is on node {lost} only; when nobody needs \
         it: orchctl volume rm {volume} --node {lost} --confirm {volume}";
    FailedOverAndLost { to: String, lost: String } =>
        "node {to} took over from node {lost}, and is away or has lost the volume: keep the former data on \
         node {lost}";
    FailedOverFromRemoved { to: String, lost: String, data: String } =>
        "node {to} took over from node {lost}, which was removed: {data}";
    FailoverDue { seconds: String, source: Message } =>
        "in {seconds} s another node takes over with {source}";
    FailoverNeedsOneReplica => "only a service with one replica can fail over";
    FailoverNotCancellable { volume: String } =>
        "volume {volume} is failing over, which is no move to give up";
    FailoverOtherWriter { service: String, volume: String } =>
        "it could not fail over: service {service} writes to volume {volume} too";
    FailoverServiceGone => "its service is gone";
    FailoverVolumeUnsupported { volume: String, node: String } =>
        "volume {volume} has a directory, options or a driver on node {node}, and cannot fail over; use a \
         plain volume, or --failover wait";
    FromBackup => "a backup";
    FromPrimary => "a new copy of its primary";
    FromSecondary => "the data of its secondary";
    HomeAway { why: Message, seconds: String } => "{why}, away for {seconds} s";
    HomeChanged { volume: String, node: String, data: String } =>
        "the home of volume {volume} is node {node}; {data}";
    HomeMoved { volume: String, node: String } => "the home of volume {volume} is node {node}";
    HomeRemoved { volume: String, node: String } =>
        "volume {volume} was on node {node}, which was removed; name the node that has it or is to have \
         it: orchctl volume set-home {volume} NODE";
    HomeUnclear { holders: Message, volume: String } => "{holders}: orchctl volume set-home {volume} NODE";
    HomeUnclearForReplicas { holders: Message, volume: String } =>
        "{holders}: orchctl volume set-home {volume} NODE, for all replicas; if each node is to go on with \
         its own, make the service global";
    HomeUnknown { volume: String } =>
        "volume {volume} may have moved before the managers' restore or recovery; name the node with its \
         newest copy: orchctl volume set-home {volume} NODE";
    HookNeedsReplica { node: String, volume: String } =>
        "no replica on node \"{node}\" runs with volume \"{volume}\", and a hook or a verification needs \
         one: start it there. A backup can copy the files instead, with --files";
    HookOfFormerService { service: String } =>
        "its hook or verification was declared for an earlier service {service}, of another team: read it, \
         then give both the same labels";
    HookOfOtherTeam { team: String, service: String } =>
        "the volume is of team {team}, and service {service}, in which its hook or verification runs, is \
         not: give both the same labels";
    HookOwnerAbsent { owner: String, user: String, volume: String } =>
        "its hook or verification runs in its owner, service {owner}, and only {user} runs with it; after \
         a renaming, apply `orchctl get volume {volume} -o yaml` with service: {user}";
    JobStillWrites { job: String, volume: String } =>
        "job {job} writes to volume {volume} there, and has not ended: orchctl job rm {job}";
    LocalDataAbandoned { service: String, data: String, node: String, cause: Message } =>
        "service {service} keeps data in {data} on node {node}, and {cause}; copy the data first if you \
         need it, then repeat the change with --movable (in a Compose file: x-orch.movable)";
    LocalDataNodeRemoved { data: String, node: String } => "{data} was on node {node}, which was removed";
    LocalDataPreventsMove { service: String, data: String, node: String, advice: Message } =>
        "service {service} also keeps data in {data} on node {node}, which would not move; copy the data \
         first if you need it, then: {advice}";
    LostNodeBack { volume: String } => "the node that has volume {volume} is back";
    MachineJoinedAgain { node: String, volume: String, id: String } =>
        "a new node {node} has a volume {volume} too; if that is the lost machine and no older copy, go on \
         with it: orchctl volume set-home {volume} {id}";
    MakeMovable { service: String } =>
        "orchctl service update --movable {service} (in a Compose file: x-orch.movable)";
    MountHidesData => "the new mount at that path would hide it";
    MoveAdvanced { volume: String } => "the move of volume {volume} has come further meanwhile";
    MoveBlocks { volume: String, node: String, end: String } =>
        "volume {volume} is on its way to node {node}: wait for that, or first {end}";
    MoveDuringPausedRelease { name: String } =>
        "a release of service {name} is paused: resume it or roll it back first";
    MoveDuringRelease { name: String } =>
        "a release of service {name} is under way: move the volume when it has ended";
    MoveFromPausedNode { node: String, name: String } =>
        "node {node} is paused, so that service {name} could not start there again if the move fails: \
         orchctl node activate {node}";
    MoveHomeUnknown { volume: String } =>
        "volume {volume} may have moved before the managers' restore or recovery, and a move could replace \
         its newest copy; first name the node that has it: orchctl volume set-home {volume} NODE";
    MoveInProgress { volume: String, node: String } => "volume {volume} is on its way to node {node} already";
    MoveLacksDependency { name: String, awaited: Message } =>
        "service {name} could not start again: it needs {awaited}";
    MoveLastTry { detail: String } => "last try: {detail}";
    MoveLeavesVolumes { service: String, volumes: String } =>
        "service {service} would start without its other volumes: scale it to 0, and move each of {volumes}";
    MoveOfGlobalService { service: String, volume: String } =>
        "service {service} runs on every node, with a volume {volume} on each";
    MoveOfOtherVersion => "it was begun by another version";
    MoveSourceGone { detail: String, way: String } =>
        "{detail}; to go on from a backup: orchctl volume {way}";
    MoveTargetUnfit { name: String, node: String, cause: Message } =>
        "service {name} could not start on node {node}: {cause}";
    MoveVolumeLater { there: String } => "wait for {there}, which is away, and move it then";
    MoveVolumeTogether { other: String, here: String } =>
        "bring them together: orchctl volume move {other} --to {here}";
    MoveWouldOverwrite { from: String, volume: String, copy: String, to: String } =>
        "node {from} has lost volume {volume}, and this would overwrite what an earlier move has left of \
         it in volume {copy} on node {to}: save those files, or remove that volume. No container sees \
         them: on that machine, copy files/. of the volume's directory";
    NeverBackedUp => "it was never backed up";
    NewVolumeElsewhere { node: String } => "its new volume is on node {node}";
    NoBackup { volume: String } =>
        "volume {volume} has no backup; schedule one: orchctl volume set {volume} --backup SCHEDULE";
    NoFailoverDeclared => "it declares no failover";
    NoFailoverNode => "no other node can take over";
    NoMove { volume: String } => "volume {volume} is not on its way";
    NoNodeForRepository => "no node is connected that could ask the repository";
    NoRepository => "nobody has said where snapshots of volumes are kept: orchctl volume repository SECRET";
    NoSuchService { name: String } => "there is no service {name}";
    NoUsableBackup { kind: String, volume: String } => "it sees no {kind} of volume {volume}";
    NoVerifyCommand { volume: String } =>
        "nobody has said which command reads the dumps of volume {volume} into a new database: orchctl \
         volume set {volume} --verify COMMAND";
    NodeRequired => "say on which node it is to be, with --node NODE";
    NodeTakingOver { node: String, volume: String } =>
        "node {node} is taking over volume {volume}: ask again when its service runs";
    OwnNodeTried => "its node was tried";
    PartialCopyExists { node: String, copy: String } =>
        "what a move had copied of it is on node {node}, in files/. of volume {copy}, which no container \
         sees";
    PeerNotMutual { peer: String, to: String, service: String } =>
        "service {peer} does not declare --failover {to} --failover-peer {service}";
    PeerNotRunning { peer: String } => "service {peer} does not run";
    PinnedByData { node: String, data: String } => "the replica stays on node {node}, which has {data}";
    PrimaryCannotStart { service: String, node: String, why: Message } =>
        "service {service} could not start on node {node}: {why}";
    PromotionRefused { detail: String } => "{detail}";
    ReadsOtherCopy { volume: String, here: String, there: String } =>
        "it reads volume {volume} on node {here}, and it is written to on node {there}; unless the two are \
         one remote directory: orchctl volume set-home {volume} {there}";
    ReleaseSharesVolume { volume: String } =>
        "with that release two replicas on one node would write to volume {volume} at once: scale the \
         service to 1 first, or declare what is to come back with orchctl service update";
    ReleaseVolumeTaken { volume: String, kind: String, name: String } =>
        "that release writes to volume {volume}, which is {kind} {name}'s by now";
    RemoveConstraintFirst { name: String } =>
        "remove that first: orchctl service update {name} --constraint-rm CONSTRAINT";
    ReplicasShareVolume { volume: String } =>
        "two replicas on one node would write to volume {volume} at once; let each node have one \
         (--replicas-max-per-node 1), or add \"shared\" to the --mount if the program can do that";
    RepositorySecretNotText => "the repository's secret is no text; write lines of NAME=VALUE";
    RepositorySecretUnusable { name: String, error: String } => "secret {name}: {error}";
    RestoreBackup { volume: String, node: String } =>
        "to restore a backup: orchctl volume restore {volume} --to {node}";
    RestoreBlocked { volume: String, detail: String } =>
        "volume {volume}: {detail}; restore it when that has ended";
    RestoreIfUnintended { volume: String, flags: String } =>
        "if that was not meant: orchctl volume restore {volume} --confirm {volume}{flags}";
    RestoreIncomplete { volume: String } =>
        "a restore by hook failed or was cut off, and may have left a part of the data: restore it again, \
         or `orchctl volume backup {volume}` if the data is right";
    RestoreTargetAmbiguous { volume: String } =>
        "several nodes have their own volume \"{volume}\": say which with --to NODE";
    RestoreTargetRequired { volume: String } =>
        "no node has volume \"{volume}\" now: say where it is to be with --to NODE";
    RollbackWouldShareVolume { release: String, volume: String } =>
        "if release {release} went back, two replicas on one node would write to volume {volume} at once; \
         scale up when it is done";
    SaveSecondaryFirst => "with another home it begins empty: save the secondary's data first";
    ScheduleForCopies { service: String, name: String } =>
        "each replica of service {service} has its own copy, and a schedule is for one: have a timer run \
         `orchctl volume backup {name} --node NODE` for each";
    SecondaryHasVolume { secondary: String } => "the secondary's volume {secondary} may have all the data";
    SecondaryMayHaveData { peer: String } => "its secondary {peer} may have all of the data: save that first";
    SecondaryOnSameNode { volume: String } =>
        "it is on the same node: orchctl volume move {volume} --to NODE";
    SecondaryTakingOver { to: String, lost: String } =>
        "its secondary on node {to} is taking over from node {lost}";
    SecondaryTried => "its secondary was tried";
    SecondaryUnavailable { why: Message } => "its secondary could not take over now: {why}";
    SeeBackup { volume: String } => "see why: orchctl volume backup {volume}";
    ServiceMayStillWrite { service: String, volume: String } =>
        "service {service} may still write to volume {volume} there";
    SnapshotOfRehearsal =>
        "this cluster is a rehearsal: its snapshots would be taken for those of the real one";
    StartFirstSharesVolume { volume: String } =>
        "start-first: the old and the new replica would write to volume {volume} at once; write auto or \
         stop-first, or add \"shared\" to the --mount";
    StartWithoutData => "to start elsewhere without this data";
    StopAgentToFailOver { node: String } => "to fail over to it, stop the agent on node {node}";
    StoppedUntilMoved { service: String, volume: String } =>
        "service {service} is stopped until volume {volume} has moved: ask again then";
    TakeoverFailed { node: String, problem: String } => "node {node} could not take over: {problem}";
    TakingOver { node: String } => "node {node} is taking over";
    TakingOverFromBackup { to: String, lost: String, data: String } =>
        "node {to} is taking over from node {lost}: its service reads a backup, and gets no requests until \
         then; {data}";
    VolumeAlreadyThere { volume: String, node: String } => "volume {volume} is on node {node} already";
    VolumeAmbiguous { names: String, volume: String, advice: String } =>
        "nodes {names} each have a volume \"{volume}\": {advice}";
    VolumeGone { volume: String } => "volume {volume} had data, and no node has it";
    VolumeHasData { node: String, there: String } =>
        "its data lies on node {node}; first: orchctl volume rm {there} --node {node}";
    VolumeHasWriter { kind: String, name: String, volume: String } =>
        "{kind} {name} writes to volume {volume} already; add \"ro\" to the --mount to read only, \
         \"shared\" if both can write at once, or use another volume";
    VolumeInTransit { volume: String, to: String } =>
        "volume {volume} is on its way to node {to}: ask when it is there";
    VolumeInUse { name: String, why: Message } => "volume \"{name}\" keeps its owner and its backups: {why}";
    VolumeMissing { volume: String, node: String } => "volume {volume} is missing on node {node}";
    VolumeMissingOnNode { volume: String } =>
        "volume {volume} is missing on this node, and an empty one is not created in its place";
    VolumeMounted { kind: String, user: String } => "{kind} \"{user}\" mounts it";
    VolumeMoving => "its volume is being moved";
    VolumeNodeRemoved { volume: String, node: String } =>
        "volume {volume} was on node {node}, which was removed";
    VolumeOfOtherService { volume: String, service: String } =>
        "volume {volume} does not belong to service {service}";
    VolumeOnItsWay => "the volume is on its way to another node";
    VolumeOnOtherNode { node: String, volume: String } =>
        "node {node} has a volume {volume}, and the node where it ran has none";
    VolumeOnSeveralNodes { nodes: String, volume: String } => "nodes {nodes} have a volume {volume}";
    VolumeRecreated { volume: String, node: String } =>
        "volume {volume} disappeared from node {node} and may have been recreated";
    VolumeReplaced { taken: String, left: String, target: String, effect: String, command: String } =>
        "{taken} would replace {left} at {target}, but {effect}; keep {left}, or confirm a fresh start and \
         retry: {command}";
    VolumeUsedByMigration { name: String } => "the migration of service {name} uses it";
    VolumeUsedByTask { what: String, service: String } => "{what} {service} uses it";
    VolumeUsedElsewhere { other: String, volume: String, there: String, tie: String, here: String } =>
        "service {other} uses volume {volume} on node {there}, and this one has volume {tie} on node \
         {here}; first bring the two together: orchctl volume move {tie} --to {there}; or, if each node \
         has {volume} from one server, add \"cache\" to the --mount";
    VolumeUserStarted { volume: String } => "a service with volume {volume} was started meanwhile";
    VolumeWithoutData { volume: String } => "volume {volume} has no data yet: its secondary begins anew";
    VolumesApart { volume: String, here: String, other: String, there: String, advice: Message } =>
        "volume {volume} is on node {here}, and volume {other} on node {there}; {advice}; or, to go on \
         with what {here} has of it: orchctl volume set-home {other} {here}";
    VolumesSetAside { node: String, volumes: String } => "set aside on node {node}: {volumes}";
    WaitsForEmptyHome { node: String, volume: String } =>
        "waits for node {node}, the home of volume {volume}, which no node has; for another one: orchctl \
         volume set-home {volume} NODE";
    WaitsForHome { node: String, volume: String } => "waits for node {node}, which has volume {volume}";
    WaitsForLocalData { node: String, data: String } => "waits for node {node}, which has {data}";
    WaitsForReplicaLimit { volume: String } =>
        "waits for a release with --replicas-max-per-node 1: two replicas on one node would write to \
         volume {volume}";
    WritersMeet { kind: String, name: String, other_kind: String, other: String } =>
        "{kind} {name} and {other_kind} {other} could both write to it there";
}}}
pub(super) use volumes;
