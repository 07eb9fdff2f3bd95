//! Reasons about tasks without a node.

#[rustfmt::skip]
macro_rules! placement { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AddressUnchecked { address: String } => "{address}, to which no manager has connected yet";
    AddressUnreachable { address: String, detail: String } =>
        "{address}, which managers cannot reach: {detail}";
    AndSoOn => "and so on";
    BackingOff => "waits before the next try";
    ClassChange => "its class says whether it answers on published ports";
    ConstraintNoLongerMet { node: String, constraint: String } => "node {node} no longer meets {constraint}";
    ContainerWithoutLease { node: String } =>
        "its container on node {node} began without a lease and may still run; if the node is off: orchctl \
         node rm {node}";
    DependencyJobFailed { name: String } => "service {name}, a job that has failed";
    DependencyJobIncomplete { name: String } => "service {name}, a job that is not complete";
    DependencyMissing { name: String } => "service {name}, which does not exist";
    DependencyReadsBackup { name: String } => "service {name}, which reads its backup";
    DependencyRestoring { name: String } => "service {name}, which is being restored";
    DependencyUnhealthy { name: String } => "service {name}, of which no replica is healthy";
    DeviceUnlisted { node: String, holder: String, device: String } =>
        "{node} gives none of that kind out while {holder} has {device}, which it no longer lists";
    FreezeWouldEnd { freeze: String } => "freeze {freeze} would not cover it any more";
    HostPortTaken { port: String } => "with port {port} taken";
    InsufficientCpu => "short of CPU to reserve";
    InsufficientMemory => "short of memory to reserve";
    InsufficientResource { resource: String } => "short of {resource}";
    JobWouldFail => "its job has --on-lost fail, and --force would fail it for good: wait for its end";
    LocalDataOnThisNode { data: String, advice: Message } =>
        "{data} is on this node; to move without this data: {advice}";
    MaxReplicasPerNode { max: String } => "with {max} replicas already (max per node)";
    NoMemoryForLeases => "without memory for leases";
    NoMemoryForSecrets => "without memory for secrets";
    NoNodeHasResource { resource: String } => "no node that it may run on has {resource}";
    NoNodes => "the cluster has no node yet";
    NoOtherNode => "there is no other node";
    NoRoom { nodes: String } => "no room on any of {nodes} nodes";
    NodeAgentOutdated => "with an outdated agent (orchctl upgrade)";
    NodeDrained { node: String } => "node {node} is drained";
    NodeFailsConstraint { constraint: String } => "fails constraint {constraint}";
    NodeFailsPlatform { constraint: String } => "fails platform {constraint}";
    NodeHasOtherReplicaData => "with another replica's data";
    NodeHasResource { node: String, all: String, resource: String } => "{node} has {all} {resource}";
    NodeIsWorkstation => "a workstation that no constraint asks for";
    NodeLacks { node: String, cause: Message } => "{node}: {cause}";
    NodeNotActive => "paused or drained";
    NodeNotInCluster { node: String } => "node {node} is not in the cluster";
    NodeNotReady => "not ready";
    NodeWithoutEngine => "with no reachable engine";
    NodesLack { nodes: List } => "{nodes}";
    OnlyNodeDoesNotFit { filter: Message } => "the only node does not fit: {filter}";
    PathWasMissing { nodes: String } =>
        "a path that it mounts was missing on {nodes}; if it is there by now, --force moves it";
    PlatformNotMet { constraint: String } => "fail platform {constraint}";
    RejectedInARow { times: String, node: String } => "rejected {times} in a row, last by {node}";
    ResourceTaken { taken: String, all: String, resource: String, node: String, holders: String } =>
        "{taken} of {all} {resource} of {node} are taken by {holders}";
    RestartedOnOutdatedNode => "the previous replica is restarted until an agent is upgraded";
    RoomKept { service: String } => "room is kept for service {service}";
    SeeWhy { name: String } => "see orchctl why {name}";
    ServiceNeedsConstraint { service: String, constraint: String } => "service {service} needs {constraint}";
    SharedWriterLost { cause: Message } => "{cause}. A service with --lease fails over by itself";
    SuccessorWouldWait { awaited: Message } => "its successor would wait for {awaited}";
    VolumeOnThisNode { volume: String } =>
        "its volume {volume} is on this node (orchctl volume move {volume} --to NODE)";
    WaitsForContainerEnd { node: String } => "waits for the end of its container on node {node}";
    WaitsForEmptyVolume => "waits for an empty volume, into which it copies its primary";
    WaitsForHook => "waits for the pre-deploy hook, which writes to the same data";
    WaitsForHookLease { node: String } => "waits until the hook's lease on node {node} has ended";
    WaitsForJob { job: String, volume: String } => "waits for job {job}, which writes to volume {volume}";
    WaitsForLease { node: String, seconds: String } =>
        "waits until the lease of node {node} has surely ended, {seconds} s after its loss";
    WaitsForOtherWriter => "waits until the other writer of its data has a node";
    WaitsForRelease { service: String } => "waits for the new release of service {service}";
    WaitsForRestore { volume: String } => "waits for volume {volume}, which is being restored";
    WaitsForSharedWriter { node: String, storage: String } =>
        "waits for node {node}, whose container may still write to {storage}; if the node is off: orchctl \
         node rm {node}";
    WaitsForVolumeMove { volume: String } => "waits for volume {volume}, which is on its way to another node";
    WaitsForVolumeUsers => "waits until the other users of its volumes have their node";
    WaitsForWriterStop { node: String, storage: String } =>
        "waits until the container on node {node} has stopped writing to {storage}";
}}}
pub(super) use placement;
