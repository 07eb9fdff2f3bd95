//! Reasons about managers, their storage and their keys.

#[rustfmt::skip]
macro_rules! cluster { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    About { subject: String } => "{subject}";
    AllServicesServe { count: String } => "All {count} services serve";
    AlreadyBootstrapped { cluster: String } => "this is cluster {cluster} already";
    ApprovedUnderOtherName { name: String, fingerprint: String, approved: String } =>
        "manager \"{name}\" ({fingerprint}) was approved as \"{approved}\"";
    AuditAlreadyBegun => "the audit has begun before";
    AuditNotYetBegun => "the audit has not begun";
    AuthorityChanged => "the authority is another one by now; look again";
    AuthorityResealed => "the authority's key is not sealed so any more";
    AuthorityRotationPending { managers: String, nodes: String } =>
        "what the former one issued counts still (managers to go: {managers}, nodes: {nodes}) until \
         orchctl authority finish, which also ends the certificates of people and the deploy tokens of \
         before; orchctl authority show";
    BackupLacksKeys => "the leader has not got all data keys yet, and without them a backup opens no secret";
    BackupNeedsAudit => "backups are recorded, and the audit begins when all managers have been upgraded";
    BackupOfRehearsal => "this is a rehearsal, and a backup of it could not restore the real cluster";
    CertificateIssued { serial: String } => "certificate {serial} was issued";
    CertificateNotNewest { proven: String, node: String } =>
        "certificate {proven} is not the newest of node {node}";
    ClusterCreated => "the cluster was made";
    ClusterStalled =>
        "the leader's disk is full: changes are refused, and lost replicas are not replaced until there is \
         room";
    ClusterWithoutLeader => "No manager leads: services run on, and nothing can be changed";
    CredentialsUnchecked { command: String } =>
        "no node has reported yet which users and tokens were revoked after the restored state. Wait for a \
         node, or remove the revoked ones yourself (orchctl user ls, deploy-token ls, deploy-binding ls, \
         login-method ls) and run as root on a manager: {command} --keep-credentials";
    DataKeyBeingMade => "a data key is being made just now; retry in a moment";
    DataKeyChanged { active: String } => "the data key is {active} by now; ask again";
    DataKeyComing => "it is being made; retry in a moment";
    DataKeyLost { name: String, id: String } =>
        "manager {name} has lost data key {id}, and no other one that has it answers";
    DataKeyMissing { what: String, error: String, waits: String } => "{what}: {error}; {waits}";
    DataKeyNotDistributed { wanted: String, managers: String } =>
        "data key {wanted} has not reached manager {managers} yet";
    EngineNotAnswering => "the node's container engine does not answer";
    EntryAlreadyApplied { index: String, applied: String } =>
        "entry {index} was applied before: the state stands at {applied}";
    EvenManagerCount { count: String } =>
        "{count} managers: one is a learner until another joins; 1, 3 or 5 managers are right";
    FormerManagerAnswers { name: String, id: String, address: String } =>
        "manager \"{name}\" ({id}) still answers at {address}: stop it first, or join under another name \
         and address";
    JobInterruptedByRestore => "the managers were restored, and nobody knows how far it came";
    JoinDenied { name: String, fingerprint: String, by: String } =>
        "manager \"{name}\" ({fingerprint}) may not join: {by} denied it";
    JoinTokenCreated { role: String, uses: String } => "{role} token for {uses} uses";
    JoinTokenExhausted => "it is used up; ask for a new one";
    JoinTokenExpired { expires: String } => "it expired at {expires}; ask for a new one";
    JoinTokenOfOtherRole { role: String } => "it was made for joining as {role}";
    JoinTokenUnknown => "it is used up, unknown or was revoked; ask for a new one";
    JoinTokenUsed { uses_left: String } => "used, {uses_left} uses left";
    JoinTokenUseless => "a token without uses or time would admit nobody";
    JoinerAmbiguous { joiner: String } => "several managers that wait are \"{joiner}\": use the fingerprint";
    JoinerVersionRefused { program: String, version: String, wanted: String } =>
        "{program} {version} is not supported; install version {wanted} and join again";
    JoinerWaits { name: String } => "it waits to be approved: orchctl manager approve {name}";
    LastBackupHasFailed { detail: String } => "the last backup has failed: {detail}";
    LastManager { id: String } => "manager {id} is the last one: it cannot be removed";
    LastRequestFailed { detail: String } => "the last request has failed: {detail}";
    LastRunHasFailed => "the last run has failed";
    LeaderCannotBeReplaced => "this manager leads, so its log is there: a second process runs under its id";
    LeaderHandsOverFirst { to: String } =>
        "this manager leads; the lead goes to manager {to} first: retry in a moment";
    LeaderHasNoSuccessor => "this manager leads and no other one can: add a third manager first";
    LearnersCatchingUp { count: String, learners: String } =>
        "{count} managers: {learners} still catching up";
    LoginResealed { at: String } => "the login of {at} is not sealed so any more";
    ManagerAdded { cause: Message, address: String } => "{cause}, at {address}";
    ManagerBackupProblem { name: String, problem: String } => "manager {name} {problem}";
    ManagerDiskHangs => "the manager's disk does not answer";
    ManagerDiskTrouble { trouble: String, effect: String } => "{trouble}: {effect}";
    ManagerHasLastKey { cause: Message, name: String } =>
        "{cause}; \"{name}\" may have the last copy. Start it, or restore a backup";
    ManagerIdReused { survivor: String, last: String } =>
        "manager ids are never reused: {survivor} is not beyond {last}";
    ManagerIdTaken { id: String, last: String } => "manager {id} is not the one after {last}; ask again";
    ManagerJoined => "joined";
    ManagerLeft => "left; its certificate is refused from now on";
    ManagerLeftBehind => "left behind by a recovery";
    ManagerLostData { id: String } => "lost its data; it joined again as {id}";
    ManagerLostLog { id: String } => "lost its log; it comes back as {id}";
    ManagerNotApproved { name: String } =>
        "manager \"{name}\" was not approved: orchctl manager approve {name}";
    ManagerNotHeard { name: String } =>
        "manager {name} is not heard, and may lack its new certificate: wait for it, or remove it (orchctl \
         manager rm)";
    ManagerNotReachable => "the leader does not hear from the manager";
    ManagerRejoined { former: String } => "joined again; it was {former}, which lost its data";
    ManagerReplaced { old: String } => "was {old}, which lost its log";
    ManagerRetired { detail: String } => "{detail}";
    ManagerSurvived => "survived: the only manager now";
    ManagerUnreachable { address: String, start: String, disk: String, id: String } =>
        "it cannot be reached at {address}.{start}{disk} If it is gone for good: orchctl manager rm {id}";
    ManagerUpdated { version: String, address: String } => "version {version} at {address}";
    ManagersOnFormerAuthority { managers: String } =>
        "{managers} certificates of the former authority still, and would be shut out: wait for them, or \
         remove them (orchctl manager rm)";
    MembershipChangeInProgress => "another change of the managers is under way; retry in a moment";
    NoRequestAnswered { failed: String, ports: String } =>
        "traffic: {failed} requests failed at replicas that have answered none well; does its program \
         listen on port {ports}, and not on 127.0.0.1 alone?";
    NoRestorePending => "no restore is waiting for confirmation";
    NoRotation => "no rotation of the authority is under way";
    NoServices => "No services yet";
    NoSuchJoiner { joiner: String } =>
        "no manager \"{joiner}\" waits to join; orchctl manager pending shows who does";
    NoTransferTarget => "no other manager can lead: there is none that votes and is reachable";
    NodeIsNotReady { state: String } => "the node is {state}";
    NodesOnFormerAuthority { nodes: String } =>
        "{nodes} certificates of the former authority still: wait for them (orchctl status says if one is \
         down or its disk is full), or cut them off with --leave-behind";
    NotBootstrapped => "there is no cluster yet";
    OneNeedsAttention { name: String } => "{name} needs a person";
    OnlyManager { name: String } => "\"{name}\" is the only manager; a cluster needs one";
    OnlyServiceServes => "The one service serves";
    PausedByRestore => "the managers were restored or recovered, and newer releases may have run";
    RefusedDuringRestore { command: String } =>
        "the managers were restored to an older state and refuse this request until an admin has run \
         `{command}`";
    RegistryLoginUnencrypted => "it would be sent unencrypted from now on: write it with its secret";
    RegistryLoginUnknown => "the cluster keeps no such login of this registry: write it with its secret";
    Rehearsal => "it was restored as a rehearsal: it backs up no volume and orders no certificate";
    RemovalLosesQuorum { name: String, up: String } =>
        "without \"{name}\" there would be no majority: of the other managers only {up} can be reached. \
         Bring one more back first, or first remove those that are gone for good";
    ReplacementLosesQuorum => "without this manager no majority is reachable: bring another one back first";
    ReplicasUnavailable { ready: String, desired: String, slot: String } =>
        "{ready} of {desired} replicas serve; slot {slot}";
    RequestsTimedOut { late: String } =>
        "{late} requests were given up because no answer had begun in time; the published port's timeout= \
         sets how long that is";
    RestoreMoreDifferences { more: String } => "{more} further differences";
    RestoreNodeAbsent { node: String } =>
        "node {node} has not connected since the restore; its differences are unknown";
    RestoreNodeRuns { name: String, node: String, release: String, image: String } =>
        "service {name}: node {node} runs release {release} ({image})";
    RestoreNodeUnknown { node: String } =>
        "node {node} is not in the restored state: its containers keep running; join it again";
    RestorePending { command: String } =>
        "the managers were restored to an older state and start, stop and remove nothing; services with a \
         lease are stopped. Review the differences in orchctl status, then run: {command}";
    RestoreReleaseDiffers { running: Message, release: String, restored: String } =>
        "{running}, but the restored state has release {release} ({restored}); confirming stops it";
    RestoreReplicaGone { name: String, node: String } =>
        "service {name}: the restored state has a replica on node {node} that no longer runs there";
    RestoreReplicaUnknown { running: Message } =>
        "{running} in a replica that the restored state does not have; confirming stops it";
    RestoreServiceUnknown { running: Message } =>
        "{running}, but the restored state has no such service; confirming removes its containers";
    RestoreUserDisabled { name: String } =>
        "user {name} lost access after the restored state and is disabled; to undo: orchctl user update \
         {name} --enable";
    Revoked => "revoked";
    RotationUnfinished =>
        "the authority was replaced already, and what the one before has issued counts still; first: \
         orchctl authority finish";
    RunSkippedByRestore => "the managers were restored or recovered, and it may have run";
    SerialTaken { serial: String, last: String } =>
        "certificate {serial} is not the one after {last}; ask again";
    SeveralNeedAttention { name: String, more: String } => "{name} and {more} more need a person";
    SomeServicesServe { serving: String, count: String } => "{serving} of {count} services serve";
    StateFull { megabytes: String } =>
        "the cluster's state has {megabytes} MB, and nothing new is taken: remove something";
    StateLarge { megabytes: String, max_megabytes: String } =>
        "{megabytes} MB of declarations, secrets and history, and from {max_megabytes} on nothing new is \
         taken: remove services that nobody needs, or bound them with a quota (orchctl policy set \
         --quota-state)";
    StateNotReceived => "this manager has not received the cluster's state yet";
    TaskNotHeard => "the task's node is down, or its engine does not answer";
    TokenHasExpired => "the token has expired";
    TooManyJoinTokens { max: String } => "there are {max} join tokens, the most there may be; revoke some";
    TooManyJoiners { max: String } => "{max} managers wait to be approved already; retry";
    TooManyManagers { max: String } => "there are {max} managers, the most there may be; remove some";
    TooManyNodesForStats { nodes: String, max: String } =>
        "the tasks are on {nodes} nodes, of which {max} can be asked at once: name a service";
    TooManyTasksForLogs { of: String, tasks: String, max: String } =>
        "\"{of}\" has {tasks} tasks; logs of at most {max} at once";
    TooManyVoters { count: String, max: String } =>
        "{count} managers: {max} vote, the others only learn; 1, 3 or 5 managers are right";
    TransferInProgress => "the lead is being handed over already";
    TransferTargetDisk { name: String, trouble: String } => "manager {name} cannot lead now: {trouble}";
    TransferTargetUnreachable { name: String } => "manager {name} cannot lead now: it cannot be reached";
    TransferTimeout { name: String } => "manager {name} did not take the lead in time; retry";
    TransferToLearner { name: String } => "manager {name} is a learner: it cannot lead";
    TwoManagers =>
        "2 managers: one is a learner until a third joins, because two voters stop when either fails";
    UpgradeInProgress { manager: String, version: String, leader_version: String } =>
        "changes are paused until all managers are upgraded: manager {manager} has version {version}, the \
         leader has {leader_version}. Finish the upgrade (orchctl upgrade) and retry";
    UserLockedOut => "the user is disabled";
    VolumeDataLost => "the volume is gone from its node";
    VolumeIsMoving => "the volume is being moved or is failing over";
    VolumeRestoreUnfinished => "a restore of the volume has not been completed";
    VoterUnreachable { count: String, name: String, id: String } =>
        "{count} managers, of which {name} ({id}) votes and cannot be reached: a learner takes its place \
         after orchctl manager rm {id}";
    WasRefused => "it was refused";
}}}
pub(super) use cluster;
