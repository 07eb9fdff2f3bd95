//! Reasons about nodes and their agents.

#[rustfmt::skip]
macro_rules! nodes { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AddressProblem { detail: String } => "{detail}";
    AgentVersionRefused { version: String } =>
        "down: its agent has version {version}, which the managers refuse; upgrade it: orchctl upgrade";
    AlertUndelivered { problem: String, alert: String } =>
        "cannot be delivered: {problem}; try it: orchctl alert test {alert}";
    ClusterTimeOff { seconds: String, side: String, manager: String, remedy: String } =>
        "it is {seconds} s {side} the clock of manager {manager}, and crons and freezes go by it. If that \
         clock is right, it takes ten times as long to make up for this; {remedy}";
    CollectorProblem { detail: String } => "{detail}";
    ConnectionClosed { milliseconds: String } =>
        "its connection closed, and was not back after {milliseconds} ms";
    ConstraintNotMet { constraint: String } => "fail constraint {constraint}";
    DeployTokenExpired { name: String } =>
        "it has ended: give its pipeline a new one, then: orchctl deploy-token rm {name}";
    DeployTokenExpiring { hours: String, name: String } =>
        "it ends within {hours} h: give its pipeline a new one, then: orchctl deploy-token rm {name}";
    DeviceProblem { detail: String } => "{detail}";
    DiskFull { owner: String, detail: String } => "the disk of its {owner} {detail}";
    DrainBlocked { replica: String, why: Message, node: String } =>
        "{replica} has no other place ({why}); orchctl node drain --force {node} stops it";
    EngineBack => "its engine answers";
    EngineDown => "its container engine does not answer";
    EngineLost => "its engine does not answer";
    EngineLostForAMinute => "its engine has not answered for a minute";
    Frozen { span: String, freeze: String, comment: String } =>
        "frozen for {span} by \"{freeze}\"{}",
        when(comment, format_args!(": {comment}"));
    FrozenNode { node: String, cause: Message } => "node {node}, which is {cause}";
    HealthChecksStopped { container: String, all: String } =>
        "its engine no longer runs the health check of container {container} ({all} in all), as Docker \
         before 23 after a restart with live-restore: orchctl service update --force SERVICE";
    HeartbeatTimeout { milliseconds: String } => "silent for {milliseconds} ms";
    HiddenContainers =>
        "containers run that its engine no longer lists, as after a change of its image store or data-root \
         with live-restore: undo that, or reboot the node";
    HostnameTaken { taken: String } =>
        "it calls itself {taken}, as another node does; restart its agent once that is removed";
    IdentityCopied { hostname: String } =>
        "another machine, {hostname}, has a copy of its identity and is refused. There: orch-agent leave, \
         then orch-agent join with a fresh token";
    ListTruncated => "see `orchctl ps`";
    NetworkProblem { detail: String } => "{detail}";
    NoNodeFits { nodes: String, filters: List } => "none of {nodes} nodes fits: {filters}";
    NodeActivated => "takes tasks";
    NodeActiveWhenBack => "takes tasks when it is back";
    NodeClockOff { seconds: String, side: String, manager: String } =>
        "its clock is {seconds} s {side} that of manager {manager}: have both set by NTP (chronyc \
         tracking). Certificates are refused there that are valid, and times in logs are wrong";
    NodeConnected => "connected";
    NodeDown => "down";
    NodeDrainBegun => "is drained";
    NodeDraining { tasks: String } => "is being drained: {tasks} tasks are still on it";
    NodeFactsChanged => "reported other facts";
    NodeIdTaken { id: String } => "node id {id} is or was taken; ask again";
    NodeIsActive => "takes tasks";
    NodeIsDown => "is down";
    NodeIsDrained => "is drained: takes no task";
    NodeIsFrozen { cause: Message } => "it is {cause}";
    NodeIsJoining => "has joined but never connected";
    NodeIsOutdated =>
        "is outdated: keeps its tasks, takes no new one until its agent is upgraded (orchctl upgrade)";
    NodeIsPaused => "is paused: keeps its tasks, takes no new one";
    NodeIsReady => "is ready";
    NodeJoined { class: String } => "joined as {class}";
    NodeJoining => "joined, not connected yet";
    NodeLastReported { cause: Message } => "it last said that {cause}";
    NodeNameAmbiguous { count: String, ids: String } =>
        "{count} nodes have this name, and commands take their ids instead: {ids}. Give one another \
         hostname in its agent.toml, or forget one that is gone: orchctl node rm ID";
    NodeNeverConnected => "joined, but its agent has not connected yet";
    NodeNotDown { node: String } =>
        "node \"{node}\" is not down; drain it and stop its agent first, or use --force";
    NodePaused => "takes no new task";
    NodePausedNoSuccessor { node: String } =>
        "node {node} is paused and takes no successor: `orchctl node activate {node}`";
    NodeRegistered => "registered anew";
    NodeRelabelled => "class or labels changed";
    NodeRemoved => "removed; its certificate is refused from now on";
    NodeReregistered => "its node registered anew";
    NodeReservations { cpu: String, cpu_millis: String, memory: String, memory_bytes: String } =>
        "reserved: {cpu} of {cpu_millis} thousandths of a core, {memory} of {memory_bytes} bytes";
    NodeSummary { node: String, state: Message, seconds: String, availability: Message } =>
        "node {node} {state} for {seconds} s and {availability}";
    NodeUnavailable => "down, paused or drained";
    NodeWasRemoved => "its node was removed";
    NodesFiltered { nodes: String, filter: Message } => "{nodes} {filter}";
    OnDefaultBridge { service: String, network: String } =>
        "service {service} is open to its neighbours on the engine's default bridge: {network} could not \
         be made, see the agent's log; then orchctl service update --force SERVICE";
    OutdatedNode { node: String } => "node {node}, whose agent is outdated: `orchctl upgrade`";
    PausedNode { node: String } => "node {node}, which is paused";
    RegistrationMismatch { node: String, current: String, incarnation: String } =>
        "node \"{node}\" is registered as {current}, not {incarnation}";
    RegistrationOutdated { incarnation: String, node: String, current: String } =>
        "registration {incarnation} of node \"{node}\" is older than {current}";
    Removing => "is being removed";
    TasksNotEnded { tasks: String } => "{tasks} tasks have not ended yet";
    TooManyVolumes { count: String, max_volumes: String } =>
        "it has {count} named volumes or more; of over {max_volumes} any may be missed, and its service \
         start elsewhere on an empty one: remove some (orchctl volume ls)";
    WorkstationsOff { nodes: String } => "workstations that are off: {nodes}";
}}}
pub(super) use nodes;
