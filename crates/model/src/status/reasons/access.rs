//! Reasons about refusals by roles, policies and credentials.

#[rustfmt::skip]
macro_rules! access { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AboutNode { node: String, why: Message } => "node {node} {why}";
    AskOwningTeam { cause: Message, command: String } => "{cause}, or its team for `{command}`";
    BeyondToken { token: String, why: Message } => "{token} does not allow this: {why}";
    CertificateRequired { identity: String } =>
        "{identity} may only join or log in; for this it needs a certificate";
    CertificateWithIdToken { identity: String } =>
        "{identity} has a certificate: an ID token is presented without one (no context)";
    CertificateWithLogin { identity: String } => "{identity} has a certificate; a login comes without one";
    DashboardSessionEnded => "the dashboard session has ended; log in again";
    DashboardSessionNotFound => "dashboard session not found";
    DeployTokenHasExpired { name: String } =>
        "deploy token \"{name}\" has expired; ask an administrator for a new one";
    DeployTokenOfFormerAuthority { name: String } =>
        "deploy token \"{name}\" has ended with the former authority";
    DeployTokenRefused { token: String, detail: String, grant: String } =>
        "{token} is refused: {detail}. It allows {grant}; for more ask an administrator of the cluster";
    DeployTokenRemoved { name: String } =>
        "deploy token \"{name}\" was removed; ask an administrator for a new one";
    DeployTokenUnverified => "nobody has verified this deploy token";
    DeployTokenUseless => "a token without time would let nobody in";
    ForManagersOnly { identity: String } =>
        "{identity} may not do this: it is for managers and machines that join";
    ForeignDrain => "is being drained, and other teams' tasks are still on it";
    FreezeSelectorInvalid { object: String } => "\"{object}\" names no nodes to freeze; write LABEL=VALUE";
    GrantRequired { detail: String, source: String, advice: String, rule: String, policy: String } =>
        "{detail} ({source}); {advice}";
    Hidden => "(hidden)";
    IdTokenExpired => "the ID token ended while it was taken; take a fresh one";
    IdTokenInvalid { detail: String } => "{detail}";
    IdTokenRefused { detail: String } =>
        "the ID token is the issuer's, and is refused: {detail}; ask an administrator";
    IdTokenUsed =>
        "this ID token was used already: each call of orchctl takes one of its own (id_tokens: in \
         .gitlab-ci.yml), and one that was seen by others is worth nothing";
    IdentityRestricted { identity: String, may: String } => "{identity} may {may}";
    InitCannotRevokeItself =>
        "the certificate of orch-manager init cannot revoke itself; create an admin (orchctl user create \
         NAME --role admin) and run this command with that user's context";
    InitCertificateRevoked =>
        "the certificate of orch-manager init was revoked; use an admin's context, or orchctl --socket as \
         root on a manager";
    IssuerUnknown { named: String } =>
        "the ID token is of issuer {named}, which is not declared here (orchctl issuer ls)";
    IssuerUnreachable { name: String, detail: String } =>
        "the keys of issuer \"{name}\" cannot be fetched: {detail}";
    IssuerUrlTaken { issuer: String } => "url: issuer \"{issuer}\" has it already: change that one";
    LoginAbandoned => "the proof was right, but its caller did not wait for the answer";
    LoginAddressUsed => "the login address was used already or has expired; run orchctl dashboard again";
    LoginDiskFull => "the leader's disk is nearly full: nobody is let in until there is room again";
    LoginEndedAtOnce => "the login ended as soon as it began: log in again";
    LoginExpired { name: String } => "the login of user {name} has ended: orchctl login";
    LoginInProgress => "this login is under way already";
    LoginMethodChanged { name: String } =>
        "login method \"{name}\" was declared anew or removed just now: log in again";
    LoginMethodFailed { name: String } =>
        "it could not judge the last login, and none was tried since: orchctl login-method inspect {name}";
    LoginMethodUnknown { method: String } =>
        "login method \"{method}\" does not exist; orchctl login names those there are";
    LoginMethodUnreachable { method: String } =>
        "login method \"{method}\" cannot judge anybody at the moment; its problem is shown to admins: \
         orchctl login-method inspect {method}";
    LoginNameInvalid { method: String, detail: String } => "login method \"{method}\" names you by {detail}";
    LoginOfDisabledUser { user: String } => "user {user} is disabled";
    LoginPasswordMismatch => "the account that searches a directory has a password, and nobody else has one";
    LoginRefused { detail: String } => "{detail}";
    LoginThrottled { seconds: String } =>
        "too many logins of this name failed: nobody is asked about it for another {seconds} s";
    LoginUnusable { detail: String } => "{detail}";
    NoDockerApiGrant { identity: String, name: String } =>
        "{identity} has no grant for the managers' Docker API (any more); ask an admin: orchctl policy set \
         grants-{name} --service {name} --grant-docker-api";
    NoRoleForGroups { name: String, none: String } =>
        "{name} is known there, but none of its groups has a role in this cluster{none}: ask an admin of \
         the cluster";
    NodeWithoutTask { name: String } => "its node speaks for service {name} and has no task of it (any more)";
    NotADeployer { identity: String } => "{identity} is no deployer";
    NotInDashboardSession => "a dashboard session creates no credentials or backups; use orchctl";
    OfOtherTeam { name: String } =>
        "\"{name}\" belongs to another team; orchctl ps shows the states of its tasks";
    OtherLoginsInProgress => "other logins of this name are under way; ask again";
    PipelineSessionEnded { name: String } =>
        "the session of deploy binding \"{name}\" has ended: its time is over, or the binding or its \
         issuer was removed or changed";
    PipelineSessionExpired { name: String } =>
        "the session of deploy binding \"{name}\" has ended; ask again with a fresh ID token";
    PolicyViolated { detail: String, source: String, advice: String, rule: String, policy: String } =>
        "{detail} ({source}); {advice}";
    ProofOutdated { serial: String, node: String, current: String } =>
        "certificate {serial} proves nothing any more: node {node} has had certificate {current} since, \
         over another key. If that one is lost, remove the node (orchctl node rm) and join it with a fresh \
         token";
    QuotaExceeded { detail: String, source: String, advice: String, rule: String, policy: String } =>
        "{detail} ({source}); {advice}";
    ReenrolNotNode { identity: String } => "{identity} cannot re-enrol: that is for nodes";
    RefusedByPolicy { detail: String, breaches: List } => "{detail}";
    RequestIdReused => "the request id was used for another request before; choose a new one";
    RoleRequired { identity: String, roles: String, doing: String, role: String, whom: String } =>
        "{identity} has the role {roles} and may not {doing}: this takes the role {role}; ask an \
         admin{whom}";
    RolesBeingChanged { name: String } =>
        "the roles of user {name} are being changed at this moment: ask again";
    SigningFailed { detail: String } => "the certificate was not signed: {detail}";
    TagNotAllowed { image: String, detail: String } => "{image}: {detail}, or name the image by its digest";
    TokenCannotOverrideFreeze => "it may not override a freeze";
    TokenChangesMore { fields: String } => "it may change the image alone, and this changes {fields}";
    TokenForImagesOnly => "it may change the image of one service and nothing else";
    TokenLacksVerb { verb: String } => "it may not {verb}";
    TokenOfOtherImage { image: String } => "it is for images of {image} only";
    TokenOfOtherService { service: String } => "it is for service \"{service}\" only";
    TokenUnverified { identity: String } => "{identity} may ask once the leader has verified its token";
    TooManyAttempts { detail: String } => "{detail}";
    TooManyCertificateRequests { max: String } =>
        "{max} machines are waiting for their certificates already; retry";
    TooManyDeployTokens { max: String } =>
        "there are {max} deploy tokens, the most there may be; remove some";
    TooManyLoginMethods { max: String } =>
        "there are {max} login methods, the most there may be; remove some";
    TooManyLogins { max: String } => "{max} logins are under way; retry in a moment";
    TooManyPipelineSessions { max: String } =>
        "{max} ID tokens were used and have not ended, the most that are remembered; retry when some have";
    TooManyUsers { max: String } => "there are {max} users, the most there may be; remove some";
    UserAmbiguous { reference: String } => "several users are called like \"{reference}\": orchctl user ls";
    UserCameByLogin { name: String, method: String } =>
        "user {name} came by login method \"{method}\": another certificate takes another login, orchctl \
         login";
    UserDisabled { name: String } =>
        "user {name} is disabled; ask an admin: orchctl user update {name} --enable";
    UserIsDisabled { user: String } => "user {user} is disabled: enable it first";
    UserManagedByLogin { user: String } =>
        "user {user} came by a login: its method says which roles it has, and for how long (orchctl \
         login-method set)";
    UserNameInvalid { detail: String } => "{detail}";
    UserNameTaken { user: String, origin: String } =>
        "user {user} is somebody else ({origin}); an admin ends that one: orchctl user rm {user}";
    UserUnknown { name: String } =>
        "user {name} is not (or no longer) of this cluster: its certificate is worth nothing; ask an admin";
    ViolatesPolicy { refused: String, rules: String } => "{refused} by {rules}; see orchctl policy check";
}}}
pub(super) use access;
