//! Reasons about refused requests.

#[rustfmt::skip]
macro_rules! requests { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AlertTestFailed { name: String, detail: String } => "alert \"{name}\" is not delivered: {detail}";
    AlreadyExists { kind: String, name: String } => "{kind} \"{name}\" exists already";
    AmbiguousReference { kind: String, reference: String, one: String, other: String, more: String } =>
        "{kind} \"{reference}\" is ambiguous: {one}, {other}{more}; write the whole id";
    AuditNotBegun => "nothing is recorded yet: the audit begins when all managers have been upgraded";
    BearerRefused { detail: String } => "{detail}";
    BodyTimeout => "the body of the request did not arrive in time";
    BodyTooLarge { limit: String } => "the body of the request has more than {limit} bytes";
    BodyUnreadable { error: String } => "the body of the request: {error}";
    ChangeInProgress => "another change of it is being made at this moment: ask again";
    ChangeTooLarge { bytes: String, max: String } =>
        "the change has {bytes} bytes; at most {max} are possible";
    CommandFailed => "the command has failed";
    ConnectionRefused { detail: String } => "{detail}";
    CrossSiteRequest => "a page of another site asks in your name";
    DeadlineExceeded => "not decided in time; it may still happen: ask again with the same request id";
    DefaultNetworkTaken { network: String } =>
        "network \"{network}\" is the default one of these labels already";
    ExecLeaderChanged => "the lead of the managers changed; begin it again";
    ExecNeedsAudit => "commands are recorded, and the audit begins when all managers have been upgraded";
    ForwardedIdentityUnproven { member: String, identity: String } =>
        "manager {member} speaks for {identity} and shows no certificate of that one";
    GenerationChanged { kind: String, name: String, expected: String, actual: String } =>
        "{kind} \"{name}\" has changed: decided on version {expected}, now at {actual}; read it again and \
         retry";
    InFile { cause: Message, files: String } => "{cause} (in {files})";
    InternalError { detail: String } => "{detail}";
    InvalidField { path: String } => "{path}";
    InvalidRequest { count: String } => "the request has {count} problems";
    InvalidUsage => "the command line or a file is not valid";
    InvalidValue { detail: String } => "{detail}";
    ItemExists { kind: String, name: String } => "{kind} {name} already exists";
    JoinSecretWrong { token: String, role: String } =>
        "the join token {token} is not accepted: its secret is wrong, or it was made for another role than \
         {role}";
    JoinTokenRefused { role: String, id: String } => "the {role} join token {id} is not accepted";
    JoinerUnreachable { address: String, detail: String } =>
        "the managers cannot reach {address}, where this one says that it is: {detail}. Name an address \
         that they reach (--address HOST:PORT), and open its port";
    KindUnknown { path: String, paths: String } => "there is no /v1/{path}; there are {paths}";
    LeaderChanged => "the lead changed; ask again with the same request id";
    LeaderDiskFull =>
        "the leader's disk is nearly full: changes are refused until there is room again, or until another \
         manager leads";
    LeaderGone { member: String, address: String } => "manager {member} at {address} leads no more";
    LeaderJustChanged => "the lead has just changed; ask again";
    LeaderLeavesFullDisk => "the leader's disk is nearly full, and another manager takes the lead: ask again";
    LeaderSilent { member: String, address: String } =>
        "the leader, manager {member} at {address}, did not answer in time";
    LeaderUnreachable { member: String, address: String, detail: String } =>
        "the leader, manager {member} at {address}, does not answer: {detail}";
    LoginOver => "this login is over: log in again";
    MalformedRequest { detail: String } => "{detail}";
    ManagerShuttingDown => "this manager is shutting down: ask another one";
    ManagerStarting => "this manager has only just started";
    ManagerUnknownOnDisk { member: String } =>
        "the state on this disk does not know manager {member}: join it again with a fresh token";
    MethodNotAllowed => "this path has no such method";
    NameHasStackPrefix => "the stack's name is part of it";
    NameIsId { what: String, service: String } => "is {what} of service \"{service}\"; choose another name";
    NameMeansOther => "what was named means another service by now; ask again";
    NamedTwice => "occurs twice, under two names";
    NetworkExists { name: String } => "network with name {name} already exists";
    NetworkUsedByCron { cron: String, name: String } =>
        "the jobs of cron \"{cron}\" are in network \"{name}\"";
    NoAnswerInTime => "no answer in time";
    NoEndedContainer { label: String, service: String } =>
        "task {label} has no container that has ended: orchctl ps {service}";
    NoLeader =>
        "no manager leads at the moment: an election is under way, or a majority of the managers is not \
         reachable. orchctl reads all the same with --stale";
    NoManagerReachable { context: String } => "no manager of context \"{context}\" can be reached";
    NoQuorum =>
        "no manager leads right now (no quorum, or an election is under way): retry, or read with orchctl \
         --stale";
    NoRoomElsewhere { node: String, refused: String, replicas: String, force: String } =>
        "node {node} {refused}: {replicas} no other place; {force}";
    NoTaskOnNode { service: String } =>
        "service \"{service}\" has no task on any node: orchctl why {service}";
    NodeChangeInProgress => "another node is being changed at this moment: ask again";
    NodeChangeJoinsServices { node: String } =>
        "node {node} stays as it is: it would admit services that are kept apart; orchctl node update \
         --force changes it all the same";
    NodeJustDisconnected { node: String } => "node \"{node}\" has just lost its connection";
    NodeNotConnected { node: String } => "node \"{node}\" is not connected";
    NodeNotJoined { wanted: String } => "there is no node {wanted}: a machine becomes one by orch-agent join";
    NodeProofInvalid { detail: String } =>
        "this proves no node of this cluster: {detail}; join with a fresh token";
    NodesNotReconnected => "nodes are not connected to the new leader yet";
    NotDecidedInTime => "not decided in time";
    NotFound { kind: String, name: String } => "{kind} \"{name}\" does not exist";
    NotFoundedYet => "the cluster is not founded yet: retry";
    NotInList { name: String, kind: String } => "no {name} among the {kind}";
    NotLeader { leader: String } => "manager {leader} leads, not this one";
    NotOfCluster { identity: String, advice: String } =>
        "{identity} is not (or no longer) of this cluster; {advice}";
    NotScalable => "is global: it has one task per node and is not scaled";
    OnlyOwnAddress => "only a manager changes its own address";
    OnlyOwnId => "only a manager asks for its own new id";
    OutcomeUnknown =>
        "the lead changed before the outcome was known; it may still happen: ask again with the same \
         request id";
    PartialDeclaration { detail: String } => "{detail}";
    PathNotFound =>
        "there is no such path; GET /v1 names those of all kinds, and a / in a name is written %2F";
    PatternInvalid { detail: String } => "grep: no regular expression: {detail}";
    PoolExhausted { networks: String, base: String } =>
        "all {networks} networks of the pool that begins at {base} are taken; remove one, or enlarge the \
         pool";
    PreconditionAbsent { name: String } => "{name} does not exist";
    PreconditionFailed { name: String, now: String, expected: String } =>
        "{name} changed meanwhile: its ETag is {now}, not {expected}; read it again";
    PreconditionPresent { name: String } => "{name} exists already";
    RegistrySpelling { known: String } => "it is declared as {known}: write that";
    RestartWouldPromote { view: String, name: String } =>
        "release {view} of {name} is paused or with its canaries, and a restart would be part of it: first \
         abort, promote or resume it";
    RollbackNeedsRelease { detail: String } => "{detail}, or send it as \"release\"";
    SecretsWiped { label: String } =>
        "task {label} has ended for good, and without its secrets and configs, which are wiped, the engine \
         cannot read its container";
    ServiceChangedMeanwhile { name: String, attempts: String } =>
        "{name} changed {attempts} times meanwhile; send it again";
    ServiceExists { name: String } => "name conflicts with an existing object: service {name} already exists";
    ServiceNameUnusable { service: String, detail: String } => "service \"{service}\" {detail}";
    ServiceOrTaskAmbiguous { of: String, service: String, task: String } =>
        "\"{of}\" is service {service} and task {task} of another: write the id";
    StreamLeaderChanged => "the lead changed; ask the next leader";
    TaskNotRunning { label: String, state: String, cause: Message, hint: String } =>
        "task {label} does not run: it is {state}{}{hint}",
        when(cause, format_args!(": {cause}"));
    TaskUnreachable { label: String, node: String } =>
        "task {label} cannot be reached: node \"{node}\" is not connected";
    TokenEndedEarly => "the token ended before its answer was sent";
    TooManyBytesInFlight { address: String, share: String, seconds: String } =>
        "{address} had more answers than its share of {share} MiB a second: ask again in {seconds} s, for \
         less or less often";
    TooManyChanges { max: String } => "{max} changes are waiting already; retry in a moment";
    TooManyCommands { own: String, max: String } =>
        "{own} runs {max} commands already, the most there may be at once";
    TooManyLargeLists => "too many large lists are asked for at once: ask for less, or less often";
    TooManyNodesToSearch { nodes: String, max: String } =>
        "there are {nodes} nodes, of which {max} can be searched at once: name one with node";
    TooManyObjects { max: String, kinds: String } =>
        "there are {max} {kinds}, the most there may be; remove some";
    TooManyOpenCalls { whose: String, bound: String } =>
        "{whose}: {bound} calls are under way, the most there may be at once; retry when some have ended";
    TooManyRequests { max: String } => "{max} requests are open already; retry in a moment";
    TooManyWatches { max: String } => "{max} watches are open on this manager already";
    TransportRefused { detail: String } => "{detail}";
    VolumeBeingClaimed { volume: String } =>
        "volume {volume} is being given to a service at this moment: ask again";
    VolumeBeingRestored { volume: String, whose: String } => "volume {volume} is being restored by {whose}";
    VolumeOptionsChanged { name: String, advice: String } =>
        "nodes that have volume {name} would keep its former options; {advice}";
}}}
pub(super) use requests;
