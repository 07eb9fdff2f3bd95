//! Reasons about services, secrets and networks.

#[rustfmt::skip]
macro_rules! services { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AutoscaleAtMaximum { max: u64 } => "the maximum is {max}";
    AutoscaleFrozen { freeze: String } => "freeze {freeze} covers a node of its replicas";
    AutoscaleHeld { replicas: u64, wanted: u64, obstacle: Message } =>
        "autoscaling keeps {replicas} replicas, although the load needs {wanted}: {obstacle}";
    AutoscalePaused {} => "autoscaling is paused while the service has 0 replicas";
    AutoscaleRange { min: u64, max: u64 } => "autoscaling keeps between {min} and {max} replicas";
    AutoscaleStep { seconds: u64, step: Message } => "{seconds} s ago: {step}";
    Autoscaled { from: u64, to: u64, cause: Message } => "autoscaled from {from} to {to} replicas: {cause}";
    CertificateKeptForRollback { name: String, service: String } =>
        "secret \"{name}\" cannot be removed: it is the certificate of a port of service \"{service}\" if \
         its release goes back";
    CertificateNotForHost { secret: String, host: String } =>
        "the new certificate of secret {secret} is not for {host}, and the present one stays; a port that \
         is to have other hosts takes a secret of another name";
    CertificateSecretInvalid { name: String, detail: String } => "secret \"{name}\": {detail}";
    ConfigNeedsSecret { name: String, secret: String } =>
        "config \"{name}\" has the value of secret \"{secret}\" in it: mount that secret too";
    CpuLoad { percent: u64, target: u64, ready: u64 } =>
        "CPU use was {percent}% on average ({ready} ready), and the target is {target}%";
    Created => "created";
    DataKeyIdTaken { id: String, last: String } => "data key {id} is not beyond {last}; ask again";
    DataKeyInUse { id: String } => "data key {id} is needed";
    DataKeyNotNext { id: String } => "data key {id} is not the next one";
    DataKeyNotReady { waits: String } => "the managers have no data key to seal it with yet: {waits}";
    DependencyGone { service: String } =>
        "it needs service {service}, which does not exist: no new replica can start";
    EngineUnreachable { node: String } =>
        "is in an unknown state: the container engine of node {node} does not answer";
    FirstHealthCheckPending => "has not started yet: its health check has not passed";
    GlobalServiceNotScalable { name: String } =>
        "service \"{name}\" is global: it has one task on every node";
    ImageNotInRegistry { host: String, image: String, detail: String } =>
        "registry {host} does not have {image}: {detail}";
    ImagePinned { release: String, image: String } => "the image of template {release} is {image}";
    ItemChanged { kind: String, name: String, newest: String } =>
        "{kind} \"{name}\" has come to version {newest} meanwhile; ask again";
    ItemImmutable { kind: String, name: String } =>
        "only updates to Labels are allowed: {kind} {name} has another value";
    ItemInUse { kind: String, name: String, why: Message } => "{kind} \"{name}\" cannot be removed: {why}";
    ItemKeptForRelease { service: String, release: String } =>
        "service \"{service}\" keeps release {release} that mounts it, so that it can be brought back; it \
         is forgotten as further releases come, or with all others to return to by: orchctl deploy settle \
         {service}";
    ItemKeptForRollback { service: String } => "a task or a way back of service \"{service}\" mounts it";
    ItemNeedsLabel { service: String, node: String, key: String } =>
        "service {service} runs on node {node}, which has no label {key}, and the new value names it: \
         first give the node that label, or constrain the service to others";
    ItemNeedsSecret { what: String, user: String, kind: String, name: String, secret: String } =>
        "{what} {user} mounts {kind} {name} but not secret {secret}, which is in it now: mount that first";
    ItemResealed { kind: String, name: String } => "{kind} \"{name}\" is not sealed so any more";
    ItemUpdateInPausedRelease { number: String, name: String } =>
        "the new value would bring all of release {number} of service {name} to every replica, and that is \
         paused or with its canaries: first orchctl deploy abort {name}, or promote or resume it";
    ItemUpdated { version: u64 } => "version {version}";
    ItemVersionChanged { kind: String, name: String, old: String, version: String } =>
        "{kind} {name} {old} -> {version}";
    ItemVersionGone { kind: String, name: String, number: String } =>
        "{kind} \"{name}\" has no version {number} any more";
    ItemsTooLarge { all: String, max: String } =>
        "all values of secrets and configs have {all} bytes, and {max} is the most; remove some";
    JobHasFailed => "the job has failed";
    JobImmutable { name: String } =>
        "\"{name}\" is a job, which never changes; remove it, or run another one beside it";
    JobIsRunning => "the job has not ended yet";
    JobStillRuns { name: String } => "job {name} still runs; only orchctl job rm {name} stops it midway";
    LabelUsedByConfig { node: String, config: String, service: String, key: String } =>
        "node {node} keeps its labels: config {config} of service {service} names {key}, and its replica \
         could not start there again; orchctl node update --force changes them all the same";
    LastReleaseWaits { awaited: Message } => "the last release waits for {awaited}";
    LoadingDump { volume: String } =>
        "it reads a dump into volume {volume}: its probes stop no replica, and releases wait";
    ManagerLacksDataKey { name: String, id: String } => "manager \"{name}\" does not have data key {id} yet";
    MountNeedsSecret { secret: String } =>
        "it has the value of secret \"{secret}\" in it: mount that secret too";
    MountedByCron { cron: String } => "cron \"{cron}\" mounts it";
    MountedByService { service: String } => "service \"{service}\" mounts it";
    NetworkCreated { base: String } => "created with {base}/16";
    NetworkFull { name: String } => "network \"{name}\" has as many services as it has addresses";
    NetworkIdTaken { id: String } => "network id {id} is taken; ask again";
    NetworkInUse { service: String, name: String } => "service \"{service}\" is in network \"{name}\"";
    NetworkKeptForRollback { service: String, name: String } =>
        "service \"{service}\" has left network \"{name}\", but a rollback or tasks that are still listed \
         need it; that ends as further releases come, or, once all its replicas have left it (orchctl why \
         {service}), with: orchctl deploy settle {service}";
    NoAuthorityForHost { host: String } =>
        "no authority is declared that issues a certificate for {host}; an admin does so: orchctl acme set \
         NAME --directory URL";
    NoDataKey => "there is no data key yet; ask again";
    NoNodeTakesTasks { nodes: String } => "none of {nodes} nodes takes tasks";
    NoReplicaAvailable { desired: u64 } => "none of {desired} replicas takes requests";
    NoSuchItemVersion { number: String } =>
        "it has no version {number}; leave the version out for the newest";
    PortPublished { port: String, place: String, service: String } =>
        "port {port}{place} is published by service \"{service}\"";
    PromotionAwaited { release: u64 } => "the canaries of release {release} wait to be promoted";
    ReadingBackup => "reads its backup, and gets no requests until then";
    ReferenceMissing { what: String, advice: String, kind: String, name: String } =>
        "there is no {what}; {advice}";
    RegistryLoginRefused =>
        "it refuses the login, so that releases and crons keep older images and nodes cannot pull: orchctl \
         registry ls";
    RegistryRefused { host: String, refusal: String } =>
        "registry {host}: {refusal}; --no-check declares it all the same";
    ReleasePaused { release: u64 } => "the rollout of release {release} is paused";
    Removed => "removed";
    ReplicaJustCrashed => "a replica has crashed, and has not run for long enough since";
    ReplicaMisplaced { slot: String, node: String, constraint: String } =>
        "slot {slot} stays with its volume on node {node}, which no longer meets {constraint}: no \
         successor could start";
    ReplicasHaveFailed { count: u64, desired: u64 } =>
        "{count} of {desired} replicas have failed and are not restarted";
    ReplicasHeld { count: u64, desired: u64 } =>
        "{count} of {desired} replicas wait for an administrator to say where their data is";
    ReplicasLeftBehind { release: u64, count: u64, desired: u64 } =>
        "release {release} failed in {count} of {desired} replicas, which keep the earlier release";
    ReplicasMissing { ready: u64, desired: u64 } => "{ready} of {desired} replicas take requests";
    ReplicasNotReady { count: u64, desired: u64 } => "{count} of {desired} replicas are not ready";
    ReplicasOutdated { count: u64, desired: u64 } => "{count} of {desired} replicas run an earlier release";
    ReplicasUnplaceable { count: u64, desired: u64 } => "no node can take {count} of {desired} replicas";
    ReplicasUnreachable => "the nodes of all replicas are down or without an engine";
    RequestLoad { in_flight: u64, target: u64, ready: u64 } =>
        "requests in flight were {in_flight} in all ({ready} ready), and the target is {target} for each replica";
    RolloutInProgress { release: u64 } => "release {release} is being rolled out";
    RolloutOnHold { release: u64 } =>
        "release {release} waits for the soak time of its canaries, or for the end of a freeze";
    Scaled { from: String, to: String } => "scaled from {from} to {to}";
    ScaledTwice { name: String } => "service \"{name}\" is scaled twice in one request";
    SealingFailed { detail: String } => "{detail}";
    ServiceBeingRemoved { name: String } => "service \"{name}\" is being removed";
    ServiceCannotBecomeJob { name: String } =>
        "service \"{name}\" cannot become a job; make one under another name";
    ServiceCreated { size: String } => "created, {size}";
    ServiceIdTaken { id: String } => "service id {id} is taken; ask again";
    ServiceModeChanged => "a service stays replicated or global; remove it and create it anew";
    ServiceRemoving => "the service is being removed";
    ServiceRenamed { name: String, new_name: String } =>
        "a service keeps its name: \"{name}\" cannot become \"{new_name}\"";
    StackNotFound { stack: String } => "there is no stack \"{stack}\"; see orchctl stack ls";
    StandingBy => "it stands by for a rollback, and no client reaches it";
    StopUnconfirmed => "it is to stop; its node has not confirmed that yet";
    StoppedForVolumeMove { volume: String } => "it is stopped until volume {volume} has moved";
    SubnetTaken { network: String, base: String } => "network \"{network}\" has {base}/16; ask again";
    TagUnresolved { service: String, image: String, detail: String } =>
        "service \"{service}\" has {image}, and nobody can say what that means now: {detail}; name the \
         image by its digest, or try again";
    TasksStopFirst => "its tasks are stopped first";
    TasksStopping { count: u64 } => "tasks that are no longer wanted have not stopped yet: {count}";
    TemplateGone { service: String, release: String } =>
        "service \"{service}\" no longer has template {release}";
    TooManyItemVersions { kind: String, name: String, max: String } =>
        "{kind} \"{name}\" has {max} versions that kept releases would bring back, the most there may be; \
         let the services that mount it keep fewer releases (--update-history)";
    TooManyItems { max: String } => "there are {max} secrets and configs, the most there may be; remove some";
    UpdatedInPlace => "updated without a change of its template";
    UpdatedTemplate { release: String } => "updated to template {release}";
    UsedAsCertificate { service: String } => "it is the certificate of a port of service \"{service}\"";
    UsedByAcme { authority: String } => "it is the key of the account at ACME authority \"{authority}\"";
    UsedByAlert { alert: String } => "alert \"{alert}\" is sent with it";
    UsedByPull { user: String } => "\"{user}\" pulls its image with it, or would after a rollback";
    UsedByRepository => "it opens the snapshots of volumes (orchctl volume repository)";
}}}
pub(super) use services;
