//! What went wrong, sorted by what the agent does about it.
//!
//! The status says most, and is looked at first; the rest is prose. The phrases below are the ones
//! of Docker Engine 20.10 to 29, with the classic image store and with containerd's; what none of
//! them fits is [`EngineErrorKind::Other`], which the agent tries again a few times and never reads
//! as "gone".

use std::time::Duration;

use agent_core::engine::{EngineError, EngineErrorKind as Kind};
use bollard::errors::Error as DockerError;
use model::access::hidden::without_passwords;

/// What was being done; the same status means different things.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    /// Fetching an image.
    Pull,
    /// Making a container.
    Create,
    /// Anything with a container that exists.
    Use,
}

// Messages quote names of images and containers, which have neither spaces nor capitals: phrases
// that have some mean what they say.
const PORT_TAKEN: [&str; 3] =
    ["port is already allocated", "address already in use", "bind: cannot assign requested address"];
const MOUNT_MISSING: [&str; 2] =
    ["bind source path does not exist", "error while creating mount source path"];
const INVALID: [&str; 5] = [
    "OCI runtime create failed",
    "executable file not found",
    "invalid reference format",
    "failed to create shim task",
    "unable to find user",
];
/// To be looked for before [`INVALID`], whose phrases may stand in front.
const NO_DEVICE: [&str; 3] =
    ["could not select device driver", "CDI device injection failed", "error gathering device information"];
/// To be looked for first: the containerd image store begins each refusal with "repository does not
/// exist or may require authorization".
const DENIED: [&str; 8] = [
    "authorization failed",
    "401 Unauthorized",
    "403 Forbidden",
    "no basic auth credentials",
    "authentication required",
    "incorrect username or password",
    "access forbidden",
    "unauthorized: ",
];
const NO_SUCH_IMAGE: [&str; 7] = [
    // Quay.
    "was deleted or has expired",
    "manifest unknown",
    "name unknown",
    "repository does not exist",
    "not found: manifest",
    "no matching manifest",
    "requested access to the resource is denied",
];
/// Of bytes or of inodes.
pub(super) const DISK_FULL: &str = "no space left on device";
/// What stays so until somebody changes it on this node.
const BLOCKED: [&str; 4] =
    [DISK_FULL, "HTTP response to HTTPS client", "x509: ", "failed to verify certificate"];

/// The names that stand beside these may have any word in them.
const NOT_THERE: [&str; 3] = ["no such container", "no such image", "no such volume"];

/// Sorts an error of the engine or of the way to it.
pub fn sorted(doing: Doing, error: &DockerError) -> EngineError {
    let (kind, message) = match error {
        DockerError::DockerResponseServerError { status_code, message } => {
            (of_status(doing, *status_code, message), message.clone())
        }
        DockerError::DockerStreamError { error } => (of_stream(doing, error), error.clone()),
        DockerError::RequestTimeoutError => (Kind::Timeout, "the engine did not answer in time".to_owned()),
        DockerError::IOError { .. }
        | DockerError::HyperResponseError { .. }
        | DockerError::HyperLegacyError { .. }
        | DockerError::SocketNotFoundError(_) => {
            (Kind::Unavailable, format!("the engine cannot be reached: {}", chain(error)))
        }
        other => (Kind::Other, chain(other)),
    };
    let message = with_remedy(message);
    // Of a share that cannot be mounted the engine quotes the options, and everybody reads this.
    EngineError { kind, message: without_passwords(&message).into_owned() }
}

/// An engine's message with what an admin does about it, where that is not plain.
pub fn with_remedy(message: String) -> String {
    if !message.contains("No chain/target/match by that name") {
        return message;
    }
    // In front, since messages are cut.
    format!(
        "the engine's packet rules are gone, as after `nft flush ruleset`: systemctl restart docker ({message})"
    )
}

/// Whether an engine says that it does not reach its containerd.
pub fn lacks_containerd(message: &str) -> bool {
    message.contains("Error while dialing") && message.contains("containerd.sock")
}

fn of_status(doing: Doing, status: u16, message: &str) -> Kind {
    match (doing, status) {
        // Of a pull it is the registry's status, not the engine's.
        (Doing::Pull, 404) if !says(message, &DENIED) => Kind::ImageMissing,
        // Docker 29 hands on a registry's own words, whatever they are.
        (Doing::Pull, 401 | 403) if !says(message, &NO_SUCH_IMAGE) => Kind::ImageDenied,
        (Doing::Pull, _) => of_stream(doing, message),
        (_, 503) => Kind::Unavailable,
        _ if lacks_containerd(message) => Kind::Unavailable,
        (Doing::Create, 404) if message.to_lowercase().contains("no such image") => Kind::ImageMissing,
        (Doing::Use, 404) if says(&message.to_lowercase(), &NOT_THERE) => Kind::NotFound,
        // A container whose network was removed by hand is there; only its network is not.
        (_, 404) if message.contains("network") => Kind::Other,
        (Doing::Use, 404) => Kind::NotFound,
        (_, 409) => Kind::Conflict,
        _ if says(message, &PORT_TAKEN) => Kind::PortTaken,
        _ if says(message, &MOUNT_MISSING) => Kind::MountMissing,
        _ if says(message, &NO_DEVICE) => Kind::DeviceUnavailable,
        (_, 400) => Kind::Invalid,
        _ if says(message, &INVALID) => Kind::Invalid,
        _ => Kind::Other,
    }
}

fn of_stream(doing: Doing, message: &str) -> Kind {
    let last_part = message.rsplit([':', '\n']).next().unwrap_or_default().trim();
    match doing {
        Doing::Pull if says(message, &DENIED) => Kind::ImageDenied,
        Doing::Pull if says(message, &NO_SUCH_IMAGE) || is_unresolved(message) => Kind::ImageMissing,
        // All that GitHub's registry says.
        Doing::Pull if matches!(last_part, "unauthorized" | "denied") => Kind::ImageDenied,
        Doing::Pull if says(message, &BLOCKED) => Kind::PullBlocked,
        Doing::Pull if says(message, &INVALID) => Kind::Invalid,
        Doing::Pull => Kind::ImagePullFailed,
        Doing::Create | Doing::Use => Kind::Other,
    }
}

/// `failed to resolve reference "X": X: not found`, as the containerd image store says of a tag
/// that the registry does not have.
fn is_unresolved(message: &str) -> bool {
    // The last two are Harbor's words.
    let subjects = ["failed to resolve reference", "unknown: artifact ", "unknown: repository "];
    says(message, &subjects) && message.ends_with(" not found")
}

fn says(message: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| message.contains(phrase))
}

/// An error with its causes: "client error (Connect): connection refused" rather than the first half.
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// What a person waits for ends before `orchctl` gives up.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// Gives up a call after `limit`; the engine may finish it all the same.
pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, EngineError>>,
) -> Result<T, EngineError> {
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_elapsed| {
        Err(EngineError {
            kind: Kind::Timeout,
            message: format!("the engine did not answer within {} s", limit.as_secs()),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_a_share_is_in_no_message() {
        let told = |options: &str| {
            let message = format!("failed to mount local volume: data: {options}: connection refused");
            sorted(Doing::Use, &DockerError::DockerResponseServerError { status_code: 500, message }).message
        };
        assert!(
            told("user=ann,password=a b,,c:d").ends_with("user=ann,password=(hidden): connection refused")
        );
        assert!(told("user=ann%x,PASSWORD=y").contains("user=ann%(hidden),PASSWORD=(hidden): "));
        assert!(told("pass=x: y").ends_with("pass=(hidden): connection refused"));
        assert!(told("pass=x: y,vers=3.0").ends_with("pass=(hidden),vers=3.0: connection refused"));
    }

    #[test]
    fn a_volume_may_have_network_in_its_name() {
        check(Doing::Use, 404, "get network-monitor_db: no such volume", Kind::NotFound);
    }

    fn check(doing: Doing, status_code: u16, message: &str, expected: Kind) {
        let error = DockerError::DockerResponseServerError { status_code, message: message.to_owned() };
        assert_eq!(sorted(doing, &error).kind, expected, "{message}");
    }

    #[test]
    fn what_the_engine_says_is_sorted_by_what_to_do_about_it() {
        check(Doing::Create, 404, "No such image: app:1", Kind::ImageMissing);
        check(Doing::Create, 409, "Conflict. The container name \"/x\" is already in use", Kind::Conflict);
        let mount = "invalid mount config for type \"bind\": bind source path does not exist: /data";
        check(Doing::Create, 400, mount, Kind::MountMissing);
        check(Doing::Create, 400, "invalid CPU set", Kind::Invalid);
        check(Doing::Create, 500, "something", Kind::Other);
        check(Doing::Use, 404, "No such container: x", Kind::NotFound);
        let port = "driver failed programming external connectivity: Bind for 0.0.0.0:80 failed: port is already allocated";
        check(Doing::Use, 500, port, Kind::PortTaken);
        check(Doing::Use, 500, "listen tcp4 0.0.0.0:80: bind: address already in use", Kind::PortTaken);
        let exec = "OCI runtime create failed: exec: \"nope\": executable file not found in $PATH: unknown";
        check(Doing::Use, 400, exec, Kind::Invalid);
        check(Doing::Use, 409, "removal of container x is already in progress", Kind::Conflict);
        let named = "No such container: shop-network.1.x";
        check(Doing::Use, 404, named, Kind::NotFound);
        check(Doing::Use, 404, "network orch-shop.6 not found", Kind::Other);
    }

    #[test]
    fn failed_pulls_are_sorted_alike_for_both_image_stores() {
        let (reference, unauthorized) = ("reg.example/lab/web:nope", "lab/unauthorized:certificate");
        let unresolved = format!("failed to resolve reference \"{reference}\": {reference}: not found");
        let may = "pull access denied, repository does not exist or may require authorization";
        for (status, message, expected) in [
            (404, format!("manifest for {reference} not found: manifest unknown"), Kind::ImageMissing),
            (404, unresolved.clone(), Kind::ImageMissing),
            (500, unresolved, Kind::ImageMissing),
            (500, "unknown: artifact lab/web@sha256:0 not found".to_owned(), Kind::ImageMissing),
            (500, "unknown: Tag 1 was deleted or has expired".to_owned(), Kind::ImageMissing),
            (404, "whatever an engine to come may say".to_owned(), Kind::ImageMissing),
            (404, format!("manifest for {unauthorized} not found"), Kind::ImageMissing),
            (
                404,
                "pull access denied for lab/web, repository does not exist or may require 'docker login': denied: requested \
                 access to the resource is denied"
                    .to_owned(),
                Kind::ImageMissing,
            ),
            (500, "Head \"https://reg.example/v2/\": no basic auth credentials".to_owned(), Kind::ImageDenied),
            (404, format!("{may}: authorization failed: no basic auth credentials"), Kind::ImageDenied),
            (404, format!("{may}: server message: insufficient_scope: authorization failed"), Kind::ImageDenied),
            (500, "unauthorized: authentication required".to_owned(), Kind::ImageDenied),
            (401, "error from registry: Not Authorized".to_owned(), Kind::ImageDenied),
            (403, "denied: requested access to the resource is denied".to_owned(), Kind::ImageMissing),
            (500, "error from registry: denied\ndenied".to_owned(), Kind::ImageDenied),
            (500, "Head \"https://ghcr.io/v2/a/manifests/1\": unauthorized".to_owned(), Kind::ImageDenied),
            (500, "open /var/lib/docker/tmp/x: permission denied".to_owned(), Kind::ImagePullFailed),
            (
                500,
                "unexpected status from HEAD request to https://reg.example/v2/: 401 Unauthorized".to_owned(),
                Kind::ImageDenied,
            ),
            (500, "write /var/lib/docker/tmp/x: no space left on device".to_owned(), Kind::PullBlocked),
            (500, "tls: failed to verify certificate: x509: unknown authority".to_owned(), Kind::PullBlocked),
            (500, "http: server gave HTTP response to HTTPS client".to_owned(), Kind::PullBlocked),
            (500, "Get \"https://reg.example/v2/\": dial tcp: no such host".to_owned(), Kind::ImagePullFailed),
            (500, "net/http: request canceled while waiting for connection".to_owned(), Kind::ImagePullFailed),
            (503, "received unexpected HTTP status: 503 Service Unavailable".to_owned(), Kind::ImagePullFailed),
            (429, "toomanyrequests: You have reached your pull rate limit".to_owned(), Kind::ImagePullFailed),
        ] {
            check(Doing::Pull, status, &message, expected);
        }
        let stream = DockerError::DockerStreamError { error: "no space left on device".to_owned() };
        assert_eq!(sorted(Doing::Pull, &stream).kind, Kind::PullBlocked);
    }

    #[test]
    fn an_engine_that_is_not_reached_is_never_read_as_an_answer() {
        let refused = DockerError::IOError { err: std::io::ErrorKind::ConnectionRefused.into() };
        for doing in [Doing::Pull, Doing::Create, Doing::Use] {
            assert_eq!(sorted(doing, &refused).kind, Kind::Unavailable);
        }
        let missing = DockerError::SocketNotFoundError("/run/x.sock".to_owned());
        assert_eq!(sorted(Doing::Use, &missing).kind, Kind::Unavailable);
        assert_eq!(sorted(Doing::Use, &DockerError::RequestTimeoutError).kind, Kind::Timeout);
    }
}
