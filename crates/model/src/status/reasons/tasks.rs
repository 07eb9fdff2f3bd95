//! Reasons about tasks and their containers.

#[rustfmt::skip]
macro_rules! tasks { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    BindSourceMissing { path: String } => "bind source path does not exist on this node: {path}";
    CanaryElsewhere => "another node has the canary";
    ChildKilled { cause: Message } => "one of its processes was {cause}";
    ChildOutOfMemory => "since its start the kernel has killed one of its processes: out of memory";
    CommandNotExecutable => "exited with code 126 (the command cannot be executed)";
    CommandNotFound => "exited with code 127 (often: a command was not found)";
    ContainerDoesNotStop => "its container does not end";
    ContainerEnded { slot: String } => "slot {slot}: its container has ended";
    ContainerLocked => "the engine does not answer about it; does a docker cp or a file system hang?";
    ContainerNameTaken { container: String } => "the name of its container is taken by container {container}";
    ContainerRemoved => "its container was removed by somebody else";
    CrashLooping => "ends again and again";
    DeviceTaken { task: String, device: String } => "task {task} has device {device}";
    DeviceUnavailable { detail: String } => "{detail}";
    DownNode { node: String, seconds: String } => "node {node}, down {seconds} s";
    EndedBySignal { signal: String, code: String } => "ended by {signal} (exit code {code})";
    EndsOften { count: String, seconds: String, restarts: u64 } =>
        "has ended {count} times within {seconds} s{}",
        when(restarts, format_args!(" ({restarts} in all)"));
    EngineFailed { detail: String, kind: String } => "{detail}";
    ExecAgentStops => "ended: the agent of its node stops";
    ExecChannelUnknown => "a message must be binary and begin with channel 0, 4 or 255";
    ExecContainerGone => "ended: the task's container is gone";
    ExecFailed { detail: String } => "{detail}";
    ExecFrameUnreadable { error: String } => "the node's answer is not understood: {error}";
    ExecIdle { limit: String } => "ended: nothing was read or written for {limit}";
    ExecLeaderLost => "the connection to the leader broke";
    ExecNodeLost => "the connection to the node broke";
    ExecNodeSilent => "the node does not answer";
    ExecOutputIncomplete { code: String } =>
        "the command ended with exit code {code}, but the engine may have dropped the end of its output \
         before the agent could read it";
    ExecRevoked { cause: Message } => "ended: {cause}";
    ExecTimeLimit { limit: String } => "ended: it may take {limit} and has not come to its end";
    ExitCode { code: String } => "exit code {code}";
    ExitCodeOutOfMemory { code: String } => "exit code {code}, out of memory";
    Exited { code: String } => "exited with code {code}";
    ExitedUnasked { cause: Message } => "{cause}, though nobody stopped it";
    FilesDenied { detail: String } => "{detail}";
    FilesNotKept { files: String, detail: String } => "{files} cannot be kept in memory here: {detail}";
    FilesRefused { files: String, detail: String } => "waits for {files} from the managers: {detail}";
    FoundEnded { cause: Message } => "{cause} (often: its machine or engine went down)";
    GivenUp => "has failed and is not restarted";
    GivenUpBesidePrevious => "was given up, and runs beside the replica before it";
    HealthCheckFailed { output: String } => "its health check says: {output}";
    HealthCheckFailing => "its health check failed again and again";
    HealthCheckOutput { detail: String } => "{detail}";
    HookFailed { hook: String, detail: String } => "its {hook} hook failed: {detail}";
    HookOnLostNode { node: Message } =>
        "is on {node}; nobody knows how far it came, so it does not begin elsewhere";
    HookSuperseded { service: String } => "the hook of service \"{service}\" is another release's by now";
    ImageGoneAfterPull { image: String } => "image {image} is not there although it was pulled";
    ImageIdNotPullable => "an id cannot be pulled";
    ImageInNoRegistry => "no registry has it: load it here too";
    ImageNotOnNode { image: String, why: Message } => "image {image} is not on this node, and {why}";
    ImageUnavailable { image: String } => "image {image}";
    ImageWithoutRegistry { advice: String } => "{advice}";
    JobOnLostNode { node: Message, seconds: String } => "is on {node}; it is given up in {seconds} s";
    JoinTokenLapsed => "expired";
    JoinTokenStillValid { id: String } => "token {id} is still good";
    JoinTokenUsedUp => "used up";
    KeptTaskGone { kept: String, id: String } =>
        "task {kept}, which was to be kept in place of {id}, is not active any more";
    LastExit { minutes: u64, slot: String, state: String } =>
        "last end{}: slot {slot} {state}",
        when(minutes, format_args!(", {minutes} min ago"));
    LeaseExpired => "no manager renewed its lease";
    LoggedError { detail: String } => "{detail}";
    MayHaveRunBeforeRestore => "the managers were restored or recovered, and it may have run since";
    MoveCancelled => "stays on its node";
    MoveRequested => "is to move to another node";
    NeedsDependency { awaited: Message } => "it needs {awaited}";
    NetworkDisconnected { network: String } => "it was disconnected from network {network}";
    NextAttempt { delay: String } => "next attempt in {delay}";
    NoReplacementFits { node: Message } => "waits for {node}; no other node fits";
    NodeLeftCluster => "its node is not in the cluster any more";
    NodeNotWanted => "its node is not wanted any more";
    NodeOutOfMemory => "killed by the kernel: the node was out of memory";
    NodePullsOthers => "this node pulls other images first";
    NodeTakesNoTask { node: String } => "node {node} takes none";
    NodesFilteredOfAll { nodes: String, all: String, filter: Message } => "{nodes} of {all} nodes {filter}";
    NotReady => "is not ready";
    NotRemoving { service: String } => "nobody removed service \"{service}\"";
    NotStandingBy { id: String } => "task {id} does not stand by any more";
    NotStarted => "has not started yet";
    OriginalReturned { node: String } => "node {node} is back with the healthy replica";
    OtherNodesPull => "other nodes pull first";
    OutOfMemory { limit: String } => "killed by the kernel: out of memory, its limit is {limit}";
    Parked => "stands by for a rollback";
    PortsNotListening { ports: String } => "the container does not listen on port {ports} yet";
    ProbeFailed { probe: String, output: String } => "its {probe} probe says: {output}";
    ProcessSignalled { signal: String } => "its process was ended by SIG{signal}";
    PullPolicyNever => "its pull policy is never";
    PullingImage => "pulling the image";
    Recalled => "takes requests again";
    ReleaseCancelled => "its release is not coming any more";
    RemovedBeforeStart => "its container was removed before it started";
    RemovedNode => "a removed node";
    RemovedWhileEngineDown => "the service was removed while its node's engine did not answer";
    RemovedWhileNodeDown => "the service was removed while its node was down";
    ReplacedBeforeRestore { volume: String, service: String } =>
        "replaced before the managers' restore or recovery: volume {volume} may have moved, or be of a \
         newer release. See orchctl volume ls; then volume set-home {volume} OTHER-NODE, or to start here: \
         service update {service} --force, with the --image that ran last";
    ReplacedWhileDown { node: String } => "replaced while node {node} was down";
    ReplacementDelayed { node: Message, seconds: u64 } =>
        "waits for {node}; the replica is replaced in {seconds} s";
    ReplacementStarting { node: Message, successor_node: String } =>
        "is on {node}; its replacement starts on node {successor_node}";
    ReplacementWaits { node: Message, awaited: Message } =>
        "is on {node}; its replacement waits for {awaited}";
    ReplicaRestarted { slot: String, times: String, cause: Message } =>
        "slot {slot}: its container was restarted {times}; last end: {cause}";
    RestartLimitOfOne { window: String } =>
        "gave up after 1 restart{}",
        when(window, format_args!(" within {window}"));
    RestartLimitReached { allowed: String, window: String } =>
        "gave up after {allowed} restarts{}",
        when(window, format_args!(" within {window}"));
    Restarting => "is being restarted";
    ResumeHookFailed => "runs";
    RolloutStatus => "rollout";
    RolloutSuperseded { service: String, release: String, target: String } =>
        "the newest template of service \"{service}\" is {release}, not {target}";
    RunsPostStart {} => "running its post_start hooks";
    ScaledDown { replicas: String } => "scaled down to {replicas}";
    ServiceHasTasks { service: String } => "service \"{service}\" still has tasks";
    ServiceRemoved => "the service was removed";
    SignatureInvalid { image: String, detail: String } =>
        "a signature of image {image} does not hold on this node: {detail}";
    SlotFilled { slot: String, name: String, task: String } =>
        "slot {slot} of service \"{name}\" is filled by task {task}";
    SlotOfOtherNode { of: String, name: String } =>
        "slot {of} of service \"{name}\" is filled on that node only";
    SlotUnknown { name: String, slot: String } => "service \"{name}\" has no slot {slot}";
    SlotsKept { slots: String, more: String } => "scaling down keeps slots {slots}{more}";
    SlotsNotAscending { vacant: String } => "no ascending slot numbers: {vacant}";
    StandbyHookFailed => "stands by";
    StartedBeforeDependency => "it started before what it needs, and is not ready";
    StartupDeadlineExceeded { limit: String } => "it did not start within {limit}";
    StopGraceExceeded { seconds: String } => "it had {seconds} s to stop (--stop-grace-period)";
    StoppedAsUnhealthy => "unhealthy";
    StoppedFromOutside => "stopped from outside, by hand or with its engine";
    SuccessorFailed { service: String, slot: String, node: String } =>
        "the successor of {service}.{slot} has failed on node {node}";
    SuccessorGone { id: String, successor: String } =>
        "task {id} has no successor {successor} beside it any more";
    TargetNodeClosed { node: String } => "node \"{node}\" takes no tasks";
    TargetNodeNotReady { node: String } => "node \"{node}\" is not ready";
    TaskBoundToNode { id: String, node: String } => "task {id} is bound to node {node}";
    TaskEnded { id: String, state: String } => "task {id} has ended: {state}";
    TaskEngineDown { node: String } => "the engine of node {node} does not answer";
    TaskIdTaken { task: String } => "task id {task} is taken";
    TaskNodeDown { node: String } => "node {node} is down";
    TaskNotEnded { id: String, state: String } => "task {id} has not ended: {state}";
    TaskNotPending { id: String, state: String } => "task {id} does not wait for a node: {state}";
    TaskRestarted { times: String, cause: Message } =>
        "its container was restarted {times}{}",
        when(cause, format_args!("; last end: {cause}"));
    TaskSummary { task: String, slot: String, service: String, node: String, state: String, seconds: String } =>
        "task {task} is slot {slot} of {service} on {node}: {state} for {seconds} s";
    TemplateUnknown { service: String, release: String } => "service \"{service}\" has no template {release}";
    Unhealthy => "is unhealthy";
    UnreadyTooLong { seconds: String } => "not ready for {seconds} s";
    VolumeStatus { volume: String } => "volume {volume}";
    WaitingFor { subject: String, why: Message, seconds: String } => "{subject}: {why} (for {seconds} s)";
    WaitsForAddresses { network: String } => "waits for this node's addresses in network {network}";
    WaitsForFiles { files: String } => "waits for {files} from the managers";
    WaitsForLostNode { node: Message } => "waits for {node}";
    WaitsForManagers { files: String } => "waits for {files} from the managers, which cannot be reached";
    WaitsForOwnLease => "waits for its lease, which managers give while a majority of them is there";
    WaitsForPull => "waits for its turn to pull";
    WaitsForResource { resource: String } => "waits for {resource} that another container still has";
    WaitsForStartupSlot => "waits until others with a start-up probe have started here";
    WaitsForTurn => "waits for its turn to move";
    WaitsForTurnOrRoom { node: String } => "waits for its turn to move, or for room: orchctl why {node}";
    WarmingUp => "it is being warmed up";
}}}
pub(super) use tasks;
