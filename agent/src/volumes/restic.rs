//! Restic as this node has it: the program that keeps snapshots in a repository, encrypted and without keeping the same bytes twice.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use model::{
    cluster::sealed::Clear,
    id::ClusterId,
    volume::{DataOrder, Snapshot, repository},
};
use serde::Deserialize;
use time::{OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

/// What a repository's secret may set, whole or as a beginning. Others could have restic run programs, as root.
const VARIABLES: [&str; 12] = [
    "RESTIC_REPOSITORY",
    "RESTIC_PASSWORD",
    "RESTIC_REST_",
    "AWS_",
    "AZURE_",
    "B2_",
    "GOOGLE_",
    "OS_",
    "ST_",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
];
/// Ends of the names of those that are no secret. Their values are often words of errors too.
const PUBLIC: [&str; 5] = ["_KEY_ID", "_REGION", "_NAME", "_USERNAME", "NO_PROXY"];
const COMMANDS: &str = "_COMMAND";
/// Marks a snapshot that is the output of a hook.
const DUMP: &str = "dump";
/// Marks one that is to be verified and is not yet, and one that is.
const UNVERIFIED: &str = "unverified";
const VERIFIED: &str = "verified";
/// Marks one of 0.3 or earlier that lacks files which went while it was made.
const PARTIAL: &str = "partial";
/// What restic says while another one holds a lock that excludes its own.
const LOCKED: &str = "already locked";
/// Stands in restic's line about each try that has failed.
const RETRYING: &str = " returned error, retrying after ";
/// What servers and TLS say of mistakes that no further try mends.
const LASTING: [&str; 5] =
    ["x509: ", "signature we calculated", "Access Denied", "Access Key Id", "bucket does not exist"];
/// What versions of restic say of a snapshot's file that they cannot read. A list then leaves it
/// out, and ends well.
const UNREADABLE: [&str; 3] = ["could not load snapshot", "failed to load snapshot", "invalid data returned"];
/// What a prune says of a repository that lacks data which snapshots refer to.
const INCOMPLETE: [&str; 3] =
    ["packs from index missing", "index is not complete", "not found in repository"];
/// What restic says of an extended attribute that it could not set or remove.
const ATTRIBUTE_REFUSED: [&str; 2] = ["xattr.LSet ", "xattr.LRemove "];
/// Extended attributes that the agent's unit does not let it set.
const PRIVILEGED_ATTRIBUTES: [&str; 3] =
    ["--exclude-xattr=trusted.*", "--exclude-xattr=security.*", "--exclude-xattr=!security.capability"];
/// Where systemd lets the agent keep what can be made again.
const CACHE: &str = "CACHE_DIRECTORY";
/// Begins the tag that says which cluster made a snapshot.
const CLUSTER: &str = "cluster:";
/// Begins the tag that says of which node's [copy](DataOrder::copy) a snapshot is.
const COPY: &str = "copy:";
/// Restic tries a server that refuses a lock for minutes.
const LOCKS_WITHIN: Duration = Duration::from_secs(20);
/// Restic waits for ever on a connection that has fallen silent, and other backups wait for this
/// one. For the locks, and for all snapshots of a large repository.
const UNLOCKS_WITHIN: Duration = Duration::from_secs(60);
const LISTS_WITHIN: Duration = Duration::from_secs(300);
/// How long a change of tags waits for the backups and restores of others, and how often it tries.
const OTHERS_END_WITHIN: Duration = Duration::from_secs(3600);
const AGAIN: Duration = Duration::from_secs(5);
/// Bytes of what restic says that are told on.
const MAX_SAID: usize = 1_000;
/// How often it says how far it is, in times a second.
const PROGRESS: &str = "0.1";

/// What restic says of a repository whose keys do not fit the password.
const WRONG_PASSWORD: &str = "wrong password or no key found";
/// What restic says of a repository that it cannot open, and how its back ends say that there is none.
const NO_CONFIG: &str = "unable to open config file";
const NOT_FOUND: [&str; 6] =
    ["no such file", "does not exist", "doesn't exist", "NotFound", "Not Found", ": 404"];

/// Why a repository did not open, each with restic's message.
pub enum Closed {
    Missing(String),
    WrongPassword(String),
    Failed(String),
}

impl From<String> for Closed {
    fn from(why: String) -> Self {
        if why.contains(WRONG_PASSWORD) {
            Self::WrongPassword(why)
        } else if why.contains(NO_CONFIG) && NOT_FOUND.iter().any(|words| why.contains(words)) {
            Self::Missing(why)
        } else {
            Self::Failed(why)
        }
    }
}

/// A repository that can be asked.
pub struct Restic {
    variables: Vec<(String, String)>,
    /// The tag of the volume's snapshots.
    tag: String,
    /// The tag of this cluster's. Only snapshots with both are ever removed.
    cluster: String,
    /// The tag of this node's, where others have a copy too.
    copy: Option<String>,
    /// The time of a snapshot that is made; `None`: as this machine's clock says.
    time: Option<OffsetDateTime>,
    /// Reads do without a lock.
    no_lock: bool,
}

/// A volume's snapshots.
pub struct Listed {
    /// The oldest first.
    pub snapshots: Vec<Snapshot>,
    /// What restic says of those that it cannot read, which may be of any volume.
    pub unreadable: Option<String>,
}

#[derive(Deserialize)]
struct Found {
    id: String,
    time: String,
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
    /// Its first id, of one whose tags were changed.
    original: Option<String>,
}

impl Restic {
    /// The repository that `secret`, one of the order's, describes.
    ///
    /// # Errors
    /// The secret does not say where it is, or says more than it may.
    pub fn of(secret: &Clear, order: &DataOrder, cluster: ClusterId) -> Result<Self, String> {
        let text = std::str::from_utf8(secret.reveal());
        let text = text.map_err(|_| "the repository's secret is no text".to_owned())?;
        let mut variables = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let at = |what: &str| format!("line {number} of the repository's secret {what}");
            let (name, value) = repository::variable(line).ok_or_else(|| at("is no NAME=VALUE"))?;
            let known = VARIABLES.iter().any(|known| match known.strip_suffix('_') {
                Some(_) => name.starts_with(known),
                None => name == *known,
            });
            if !known || name.ends_with(COMMANDS) {
                // What does not look like a name may be the rest of a password.
                let is_name = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
                let name = if is_name { name } else { "something else" };
                return Err(at(&format!("sets {name}; possible are {}…", VARIABLES.join(", "))));
            }
            variables.push((name.to_owned(), value.to_owned()));
        }
        for needed in &VARIABLES[..2] {
            if !variables.iter().any(|(name, _)| name == needed) {
                return Err(format!("the repository's secret does not set {needed}"));
            }
        }
        let (tag, cluster) = (format!("volume:{}", order.volume), format!("{CLUSTER}{cluster}"));
        let time =
            order.at.and_then(|at| OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.0) * 1_000).ok());
        let copy = order.copy.map(|node| format!("{COPY}{node}"));
        Ok(Self { variables, tag, cluster, copy, time, no_lock: false })
    }

    /// Checks that the repository exists and that the password fits.
    pub async fn open(&self) -> Result<(), Closed> {
        Ok(self.ask_within(LISTS_WITHIN, &["cat", "config", "--no-lock"]).await.map(drop)?)
    }

    /// Creates the repository.
    pub async fn init(&self) -> Result<(), String> {
        self.ask_within(LISTS_WITHIN, &["init"]).await.map(drop)
    }

    /// Lets the password of `other` open this repository too.
    pub async fn add_key(&self, other: &Self) -> Result<(), String> {
        let password = other.variables.iter().rfind(|(name, _)| name == repository::PASSWORD);
        let password = password.map_or("", |(_, value)| value);
        let mut command = self.command(&["key", "add", "--new-password-file", "/dev/stdin"]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().map_err(missing)?;
        if let Some(mut input) = process.stdin.take() {
            // If restic has ended already, its own message says more.
            let _ = input.write_all(password.as_bytes()).await;
        }
        let ended = timeout(LISTS_WITHIN, process.wait_with_output()).await;
        let output = ended.map_err(|_| self.late(LISTS_WITHIN, &[]))?.map_err(missing)?;
        if output.status.success() { Ok(()) } else { Err(self.failure(&output.stderr)) }
    }

    /// Prepares a backup: it is to be the newest, also after the managers were restored to an
    /// earlier time. What is wrong with the repository, the backup will say.
    pub async fn follow_newest(&mut self) {
        let Ok(Ok((found, _))) = timeout(LOCKS_WITHIN, self.found()).await else { return };
        let own = found.iter().filter(|found| found.tags.contains(&self.cluster));
        let newest = own.filter_map(|found| OffsetDateTime::parse(&found.time, &Rfc3339).ok()).max();
        self.time = self.time.map(|time| {
            newest.and_then(|it| it.checked_add(time::Duration::MILLISECOND)).map_or(time, |it| it.max(time))
        });
    }

    /// Prepares a restore. A lock keeps others from pruning meanwhile, but a repository that is
    /// full, read-only or locked by a node that died can be read without one.
    ///
    /// # Errors
    /// Another one may be pruning, which can end a read halfway, and that `does_harm`.
    pub async fn lock_if_possible(&mut self, does_harm: bool) -> Result<(), String> {
        let locking = async {
            let _ = self.unlock().await;
            self.ask(&["cat", "config"]).await
        };
        match timeout(LOCKS_WITHIN, locking).await {
            Ok(Ok(_)) => {}
            Ok(Err(why)) if does_harm && why.contains(LOCKED) => return Err(why),
            _ => self.no_lock = true,
        }
        Ok(())
    }

    /// The volume's snapshots.
    ///
    /// # Errors
    /// The repository cannot be read; in words.
    pub async fn snapshots(&self) -> Result<Listed, String> {
        let snapshot = |Found { id, time, hostname, tags, .. }| {
            let has = |wanted: &str| tags.iter().any(|tag| tag == wanted);
            let verified = (has(VERIFIED) || has(UNVERIFIED)).then(|| has(VERIFIED));
            let foreign = tags.iter().any(|tag| tag.starts_with(CLUSTER) && *tag != self.cluster);
            let copy = tags.iter().find_map(|tag| tag.strip_prefix(COPY)?.parse().ok());
            let (dump, partial) = (has(DUMP), has(PARTIAL));
            Snapshot { id, time, host: hostname, dump, verified, foreign, partial, copy }
        };
        let (found, unreadable) = self.found().await?;
        Ok(Listed { snapshots: found.into_iter().map(snapshot).collect(), unreadable })
    }

    async fn found(&self) -> Result<(Vec<Found>, Option<String>), String> {
        // A list harms nobody, and one that is given up would leave its lock.
        let args = ["snapshots", "--no-lock", "--json", "--tag", &self.tag];
        let mut said = self.ask_within(LISTS_WITHIN, &args).await?;
        // Somebody may have removed one meanwhile, or only its copy in the cache is damaged.
        if is_unreadable(&said.stderr) {
            forget_damaged(&said.stderr);
            said = self.ask_within(LISTS_WITHIN, &args).await?;
        }
        // An empty repository is `null` to some versions.
        let found: Option<Vec<Found>> =
            serde_json::from_slice(&said.stdout).map_err(|error| error.to_string())?;
        let unreadable = is_unreadable(&said.stderr).then(|| self.failure(&said.stderr));
        Ok((without_replaced(found.unwrap_or_default()), unreadable))
    }

    /// Begins a backup: of a directory below another one, or of what it will read. `to_verify`: it
    /// will be [marked](Self::mark) as verified.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn back_up(
        &self,
        volume: &str,
        directory: Option<(&Path, &str)>,
        to_verify: bool,
    ) -> Result<Child, String> {
        let mut command = self.command(&["backup", "--json", "--tag", &self.tag, "--tag", &self.cluster]);
        if let Some(copy) = &self.copy {
            command.args(["--tag", copy]);
        }
        if to_verify {
            command.args(["--tag", UNVERIFIED]);
        }
        if let Some(time) = self.time.and_then(|time| time.to_offset(UtcOffset::UTC).format(&Rfc3339).ok()) {
            command.env("TZ", "UTC").arg("--time").arg(time.trim_end_matches('Z').replace('T', " "));
        }
        command.env("RESTIC_PROGRESS_FPS", PROGRESS).stdout(Stdio::piped());
        match directory {
            Some((parent, name)) => command.current_dir(parent).args(["--", name]),
            None => {
                let named = ["--tag", DUMP, "--stdin", "--stdin-filename", volume];
                command.args(named).stdin(Stdio::piped())
            }
        };
        command.spawn().map_err(missing)
    }

    /// Brings the files of a snapshot back, below a directory.
    ///
    /// # Errors
    /// Not all of them came; in words.
    pub async fn restore(&self, snapshot: &str, below: &Path) -> Result<(), String> {
        let below = below.to_str().ok_or("the volume's directory is no text")?;
        let mut args = vec!["restore", snapshot, "--target", below];
        let Err(why) = self.ask(&args).await else { return Ok(()) };
        // Not from the start: restic before 0.18 does not know the option. Files that are there
        // are not fetched again (`tests/upstream/restic-restore-fails-for-an-attribute.sh`).
        args.extend(left_out_after(&why).ok_or_else(|| why.clone())?);
        tracing::warn!(snapshot, reason = why, "restoring again, without privileged attributes");
        match self.ask(&args).await {
            Err(again) if again.contains("unknown flag") => Err(why),
            done => done.map(drop),
        }
    }

    /// Begins to write what a hook once wrote.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn dump(&self, snapshot: &str, volume: &str) -> Result<Child, String> {
        let mut command = self.command(&["dump", snapshot, volume]);
        command.stdout(Stdio::piped()).spawn().map_err(missing)
    }

    /// Makes a snapshot that was begun as unverified count, and notes whether it was verified.
    /// Returns its new id: restic makes another snapshot of one whose tags change.
    ///
    /// # Errors
    /// The repository cannot be written, or the snapshot is gone.
    pub async fn mark(&self, snapshot: &str, is_verified: bool) -> Result<String, String> {
        let mut args = vec!["tag", snapshot, "--remove", UNVERIFIED];
        args.extend(is_verified.then_some(["--add", VERIFIED]).into_iter().flatten());
        self.ask_alone(&args).await?;
        let found = self.found().await?.0;
        let id = marked(&found, snapshot, is_verified.then_some(VERIFIED))?;
        match marked(&found, snapshot, [UNVERIFIED]) {
            Ok(_) => Err(format!("the snapshot was made, but restic could not remove its tag {UNVERIFIED}")),
            Err(_) => Ok(id),
        }
    }

    /// Removes a snapshot from the repository.
    ///
    /// # Errors
    /// The repository cannot be written, or is append-only.
    pub async fn forget(&self, snapshot: &str) -> Result<(), String> {
        self.ask_alone(&["forget", snapshot]).await
    }

    /// Has a snapshot count as one whose verification failed.
    ///
    /// # Errors
    /// The repository cannot be written.
    pub async fn unverified(&self, snapshot: &str) -> Result<(), String> {
        self.ask_alone(&["tag", "--add", UNVERIFIED, snapshot]).await?;
        marked(&self.found().await?.0, snapshot, [UNVERIFIED]).map(drop)
    }

    /// Forgets snapshots whose verification failed, but for the newest one: somebody may want to
    /// see why.
    ///
    /// # Errors
    /// Why they are still there.
    pub async fn forget_unverified(&self) -> Result<(), String> {
        let tags = format!("{},{},{UNVERIFIED}", self.tag, self.cluster);
        self.ask(&["forget", "--tag", &tags, "--group-by", "", "--keep-last", "1"]).await.map(drop)
    }

    /// Whether the repository has all the data that its snapshots refer to. A backup ends well
    /// without knowing that (`tests/upstream/restic-writes-beside-an-absent-repository.sh`).
    ///
    /// # Errors
    /// Why that is not known.
    pub async fn is_complete(&self) -> Result<bool, String> {
        match self.ask(&["prune", "--dry-run"]).await {
            Err(why) if INCOMPLETE.iter().any(|words| why.contains(words)) => Ok(false),
            asked => asked.map(|_| true),
        }
    }

    /// Forgets all but the newest snapshots of each kind, and what only the others needed: copies
    /// of files take no dump's place, partial ones no whole one's, and one node's no other's.
    /// Grouping by host, restic's default, would keep a moved volume's old snapshots forever
    /// (`tests/upstream/restic-keeps-the-last-of-each-host.sh`).
    ///
    /// # Errors
    /// Why they are still there.
    pub async fn keep(&self, newest: u32) -> Result<(), String> {
        let (newest, tags) = (newest.to_string(), format!("{},{}", self.tag, self.cluster));
        let args = ["forget", "--tag", &tags, "--group-by", "tags", "--keep-last", &newest, "--prune"];
        self.ask(&args).await.map(drop)
    }

    /// Removes the locks of those that were killed, and no others.
    ///
    /// # Errors
    /// The repository cannot be written.
    pub async fn unlock(&self) -> Result<(), String> {
        self.ask_within(UNLOCKS_WITHIN, &["unlock"]).await.map(drop)
    }

    /// Asks for what needs the repository to itself, and waits until others are done with it.
    async fn ask_alone(&self, args: &[&str]) -> Result<(), String> {
        let until = Instant::now() + OTHERS_END_WITHIN;
        loop {
            match self.ask(args).await {
                Err(why) if why.contains(LOCKED) && Instant::now() < until => sleep(AGAIN).await,
                done => return done.map(drop),
            }
            self.unlock().await?;
        }
    }

    async fn ask_within(&self, limit: Duration, args: &[&str]) -> Result<Output, String> {
        let mut process = self.command(args).stdout(Stdio::piped()).spawn().map_err(missing)?;
        let (said, mut stderr) = (process.stderr.take(), Vec::new());
        let hearing = async {
            let Some(mut said) = said else { return Ok(()) };
            while said.read_buf(&mut stderr).await.is_ok_and(|read| read > 0) {
                if let Some(refusal) = lasting_refusal(&stderr) {
                    return Err(self.why(refusal.as_bytes()));
                }
            }
            Ok(())
        };
        let ending = async { process.wait_with_output().await.map_err(missing) };
        match timeout(limit, async { tokio::try_join!(ending, hearing) }).await {
            Ok(Ok((output, ()))) if output.status.success() => Ok(Output { stderr, ..output }),
            Ok(Ok(_)) => Err(self.failure(&stderr)),
            Ok(Err(why)) => Err(why),
            Err(_) => Err(self.late(limit, &stderr)),
        }
    }

    /// With what restic said last: since 0.18 it tries for long what it is refused
    /// (`tests/upstream/restic-retries-a-refused-connection.sh`).
    fn late(&self, limit: Duration, stderr: &[u8]) -> String {
        let late = format!("the repository did not answer within {} s", limit.as_secs());
        let last = stderr.trim_ascii().rsplit(|byte| *byte == b'\n').next().filter(|line| !line.is_empty());
        last.map_or_else(|| format!("restic: {late}"), |line| format!("{}; {late}", self.why(line)))
    }

    async fn ask(&self, args: &[&str]) -> Result<Output, String> {
        let output = self.command(args).stdout(Stdio::piped()).output().await.map_err(missing)?;
        if output.status.success() { Ok(output) } else { Err(self.failure(&output.stderr)) }
    }

    /// Nothing secret is an argument: those are seen by everybody on the machine.
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("restic");
        command.env_clear().envs(self.variables.iter().map(|(name, value)| (name, value)));
        // The latter for keys and known hosts of SSH.
        for kept in ["PATH", "HOME"] {
            command.envs(std::env::var_os(kept).map(|value| (kept, value)));
        }
        // Systemd says where a daemon may keep such things; its unit may not write to /tmp, where
        // restic would build its packs.
        match std::env::var_os(CACHE) {
            Some(directory) => command.env("RESTIC_CACHE_DIR", &directory).env("TMPDIR", &directory),
            None => command.arg("--no-cache"),
        };
        command.args(self.no_lock.then_some("--no-lock"));
        command.args(args).stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Why restic has failed, in words. What it could not read is [forgotten](forget_damaged).
    pub fn failure(&self, stderr: &[u8]) -> String {
        forget_damaged(stderr);
        self.why(stderr)
    }

    /// What restic said last, without what is secret.
    fn why(&self, stderr: &[u8]) -> String {
        // Asked for JSON, newer versions say that in JSON too.
        let plain = |line: &str| {
            let said = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
            said["message"]
                .as_str()
                .filter(|_| said["message_type"] == "exit_error")
                .unwrap_or(line)
                .to_owned()
        };
        let text = String::from_utf8_lossy(stderr).lines().map(plain).collect::<Vec<_>>().join("\n");
        // It would quote the address in part or with escapes, which nothing below finds.
        if text.contains("parsing repository location failed") {
            return "restic: RESTIC_REPOSITORY is no valid address; percent-encode a password in it"
                .to_owned();
        }
        // Some errors come with Go's stack: a line for each function, and one for its file.
        let is_frame = |line: &&str| {
            line.starts_with('\t')
                || ["github.com/", "golang.org/", "main.", "runtime."].iter().any(|it| line.starts_with(it))
        };
        let mut lines: Vec<&str> = text.trim().lines().filter(|line| !is_frame(line)).collect();
        lines.dedup_by(|next, first| next.contains(RETRYING) && first.contains(RETRYING));
        let mut text = lines.join("\n");
        for (name, value) in &self.variables {
            if name == VARIABLES[0] {
                text = text.replace(value.as_str(), "the repository");
                let login = value.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
                let password =
                    login.and_then(|(login, _)| login.split_once(':')).map(|(_, password)| password);
                text = password
                    .filter(|password| !password.is_empty())
                    .map_or(text.clone(), |it| text.replace(it, "…"));
            } else if !value.is_empty() && !PUBLIC.iter().any(|end| name.ends_with(end)) {
                text = text.replace(value.as_str(), "…");
            }
        }
        if let Some((cause, _)) = text.split_once("\nIs there a repository") {
            let hint = if cause.contains("unknown authority") {
                "\nadd that authority to the trust store of this node's machine"
            } else if cause.contains("dial tcp") {
                ""
            } else {
                "\nis the repository there, and was `restic init` run?"
            };
            text = format!("{cause}{hint}");
        }
        text = crate::exec::stream::with_unit_hint(text);
        let from = text.len().saturating_sub(MAX_SAID);
        let from = (from..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or_default();
        format!("restic: {}", text[from..].replace('\n', "; "))
    }
}

/// The options with which a restore that has failed for `why` is worth another try.
fn left_out_after(why: &str) -> Option<[&'static str; 3]> {
    ATTRIBUTE_REFUSED.iter().any(|words| why.contains(words)).then_some(PRIVILEGED_ATTRIBUTES)
}

fn is_unreadable(stderr: &[u8]) -> bool {
    let text = String::from_utf8_lossy(stderr);
    UNREADABLE.iter().any(|words| text.contains(words))
}

/// In the cache, a snapshot would stay damaged after the repository was repaired.
fn forget_damaged(stderr: &[u8]) {
    if let Some(cache) = std::env::var_os(CACHE).filter(|_| is_unreadable(stderr)) {
        forget_cached_snapshots(cache.as_ref());
    }
}

/// Removes `REPOSITORY/snapshots/XX/ID`; the directories stay, for a restic that runs.
fn forget_cached_snapshots(cache: &Path) {
    let inside = |path: PathBuf| path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let snapshots = inside(cache.into()).map(|repository| repository.join("snapshots"));
    snapshots.flat_map(inside).flat_map(inside).for_each(|file| drop(std::fs::remove_file(file)));
}

/// Leaves out snapshots whose tags were changed: an append-only repository keeps them beside their
/// successors (`tests/upstream/restic-tag-doubles-append-only-snapshot.sh`).
fn without_replaced(mut found: Vec<Found>) -> Vec<Found> {
    let replaced: BTreeSet<String> = found.iter().filter_map(|found| found.original.clone()).collect();
    found.retain(|found| !replaced.contains(&found.id));
    found
}

/// The new id of a snapshot whose tags were to be changed. Restic ends well also when they were
/// not (`tests/upstream/restic-tag-ends-well-without-a-tag.sh`).
fn marked(
    found: &[Found],
    snapshot: &str,
    tags: impl IntoIterator<Item = &'static str>,
) -> Result<String, String> {
    // Some versions tell the beginning of a new snapshot's id.
    let is_it = |found: &&Found| {
        [Some(&found.id), found.original.as_ref()].into_iter().flatten().any(|id| id.starts_with(snapshot))
    };
    let found = found.iter().rfind(is_it).ok_or("the snapshot is gone")?;
    for wanted in tags {
        if !found.tags.iter().any(|tag| tag == wanted) {
            return Err(format!("the snapshot was made, but restic could not mark it as {wanted}"));
        }
    }
    Ok(found.id.clone())
}

fn missing(error: std::io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => "this node has no restic: install the package restic there".to_owned(),
        _ => format!("restic cannot be started: {error}"),
    }
}

/// Why the repository cannot be opened, in the words of restic before 0.18. Later ones go on trying
/// for a quarter of an hour.
fn lasting_refusal(stderr: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(stderr);
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains("<config/>"));
    let mut causes = whole.filter_map(|line| Some(line.split_once(RETRYING)?.1.split_once(": ")?.1));
    let cause = causes.find(|cause| LASTING.iter().any(|words| cause.contains(words)))?;
    // With these words behind it the cause gets its hint.
    Some(format!("{cause}Is there a repository"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(secret: &str) -> Result<Restic, String> {
        let order = DataOrder { volume: "db".into(), ..DataOrder::default() };
        Restic::of(&Clear::new(secret.to_owned()), &order, ClusterId(1))
    }

    #[test]
    fn snapshot_whose_tags_were_changed_is_listed_once() {
        let found = r#"[{"id":"a","time":"","hostname":""}, {"id":"b","time":"","hostname":""},
            {"id":"c","time":"","hostname":"","original":"b"}]"#;
        let found = without_replaced(serde_json::from_str(found).unwrap());
        assert_eq!(found.iter().map(|found| &found.id).collect::<Vec<_>>(), ["a", "c"]);
    }

    #[test]
    fn snapshot_is_marked_only_when_it_has_the_tag() {
        let found = r#"[{"id":"a1","time":"","hostname":"","tags":["unverified"]},
            {"id":"c1","time":"","hostname":"","tags":["verified"],"original":"b1"}]"#;
        let found: Vec<Found> = serde_json::from_str(found).unwrap();
        assert_eq!(marked(&found, "b", [VERIFIED]).unwrap(), "c1");
        assert!(marked(&found, "a", [VERIFIED]).is_err_and(|why| why.ends_with("as verified")));
        assert!(marked(&found, "b", [VERIFIED, PARTIAL]).is_err_and(|why| why.ends_with("as partial")));
    }

    #[test]
    fn secret_sets_what_restic_needs_and_runs_no_program() {
        let right =
            "# the NAS\nRESTIC_REPOSITORY=/mnt/nas\nexport RESTIC_PASSWORD='a=b'\nAWS_ACCESS_KEY_ID=k\n";
        let restic = of(right).unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(restic.variables[1], ("RESTIC_PASSWORD".into(), "a=b".into()));
        for wrong in
            ["RESTIC_PASSWORD_COMMAND=id", "AWS_X_COMMAND=id", "LD_PRELOAD=/x", "PATH=/tmp", "nothing"]
        {
            assert!(of(&format!("{right}{wrong}\n")).is_err(), "{wrong}");
        }
        assert!(of(&format!("{right}d29yZA==\n")).is_err_and(|why| !why.contains("d29y")));
        assert!(of("RESTIC_REPOSITORY=/mnt/nas").is_err_and(|why| why.contains("RESTIC_PASSWORD")));
    }

    #[test]
    fn the_cause_is_told_also_in_json_and_when_restic_goes_on_trying() {
        let restic = of("RESTIC_REPOSITORY=/mnt/nas\nRESTIC_PASSWORD=swordfish\n")
            .unwrap_or_else(|why| panic!("{why}"));
        let fatal =
            br#"{"message_type":"exit_error","code":10,"message":"no config\nIs there a repository at"}"#;
        assert!(restic.why(fatal).starts_with("restic: no config; is the repository there"));
        assert_eq!(
            restic.late(Duration::from_secs(60), b"retrying: refused\nretrying: /mnt/nas refused\n"),
            "restic: retrying: the repository refused; the repository did not answer within 60 s"
        );
    }

    #[test]
    fn a_wrong_key_is_not_waited_out_and_retries_are_told_once() {
        let restic = of("RESTIC_REPOSITORY=/mnt/nas\nRESTIC_PASSWORD=swordfish\n").unwrap();
        let line = |why| format!("Stat(<config/>){RETRYING}1.2s: Stat: {why}\n");
        assert_eq!(lasting_refusal(line("connection refused").as_bytes()), None);
        let refusal = lasting_refusal(line("x509: signed by unknown authority").as_bytes()).unwrap();
        assert!(restic.why(refusal.as_bytes()).ends_with("to the trust store of this node's machine"));
        let full = line("no space").repeat(50) + "Fatal: unable to save";
        assert_eq!(restic.why(full.as_bytes()).matches("no space").count(), 1);
    }

    #[test]
    fn the_cause_is_told_and_not_the_stack() {
        let restic = of("RESTIC_REPOSITORY=/mnt/nas\nRESTIC_PASSWORD=swordfish\n")
            .unwrap_or_else(|why| panic!("{why}"));
        let stack =
            "github.com/restic/restic/internal/restic.newLock\n\tinternal/restic/lock.go:112\n".repeat(20);
        let told = restic.why(format!("mkdir locks: read-only file system\n{stack}").as_bytes());
        assert!(
            told.starts_with("restic: mkdir locks: read-only file system; add it to ReadWritePaths="),
            "{told}"
        );
    }

    #[test]
    fn restore_is_tried_again_only_when_an_attribute_was_refused() {
        let restic = of("RESTIC_REPOSITORY=/mnt/nas\nRESTIC_PASSWORD=swordfish\n")
            .unwrap_or_else(|why| panic!("{why}"));
        let after = |cause: &str| {
            let said = format!("ignoring error for /_data/a: {cause}\n").repeat(50);
            left_out_after(&restic.why(format!("{said}Fatal: There were 50 errors\n").as_bytes()))
        };
        let refused = "xattr.LSet /v/_data/a security.NTACL: operation not permitted";
        assert_eq!(after(refused), Some(PRIVILEGED_ATTRIBUTES));
        assert_eq!(after("write /v/_data/a: no space left on device"), None);
    }

    #[test]
    fn only_snapshots_are_taken_out_of_the_cache() {
        let cache = tempfile::tempdir().unwrap();
        let files = ["snapshots", "index"].map(|kind| cache.path().join(format!("7f/{kind}/93/93d7")));
        for file in &files {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }
        forget_cached_snapshots(cache.path());
        assert_eq!(files.map(|file| file.exists()), [false, true]);
    }

    #[test]
    fn server_that_is_not_reached_is_named_and_nobody_is_told_to_init() {
        let restic = of("RESTIC_REPOSITORY=s3:nas/orch-1\nRESTIC_PASSWORD=swordfish\nAWS_ACCESS_KEY_ID=orch");
        let said = b"Get https://nas/orch-1/: dial tcp: refused\nIs there a repository at this location?";
        let told = restic.unwrap_or_else(|why| panic!("{why}")).why(said);
        assert_eq!(told, "restic: Get https://nas/orch-1/: dial tcp: refused");
    }

    #[test]
    fn what_restic_says_is_told_without_secrets() {
        let secret = "RESTIC_REPOSITORY=rest:https://ann:hunter2@nas/x\nRESTIC_PASSWORD=swordfish\n";
        let restic = of(secret).unwrap_or_else(|why| panic!("{why}"));
        let said = "opening rest:https://ann:hunter2@nas/x\nGet https://ann:hunter2@nas/: swordfish";
        assert_eq!(restic.why(said.as_bytes()), "restic: opening the repository; Get https://ann:…@nas/: …");
        let part =
            restic.why(b"Fatal: parsing repository location failed: invalid port \":half\" after host");
        assert!(!part.contains("half"), "{part}");
    }
}
