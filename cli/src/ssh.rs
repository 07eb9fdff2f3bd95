//! Commands and files on other hosts, as root, by the system's own `ssh`.
//!
//! So the user's configuration, keys, agent, jump hosts and known hosts count, as in a terminal. Nobody is asked for anything: several hosts
//! are spoken to at once. The first command to a host opens a connection that the others share (`ControlMaster`); it ends with its [`Host`].
//!
//! Rejected: the crate `openssh`, which decides about unknown host keys in place of the user's configuration.

use std::{
    fs::{File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Output, Stdio},
};

use tempfile::TempDir;
use tokio::{io::AsyncWriteExt as _, process::Command};

/// Runs the script in `$0` and passes on its standard error only at the end. Written to a
/// connection that is gone, a line would end dpkg in the middle of a package. The script
/// is [in one line](one_line), and its output follows [`BEGINS`]. Without `secure_path`, sudo
/// keeps the user's `PATH`, which may lack the programs for root.
const OUTLAST: &str = r#"echo orchctl-begins; export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"; exec 3>&1; said=$(sh -c "$(printf %b "$0")" orchctl "$@" 2>&1 >&3 3>&-); code=$?; printf %s "$said" >&2; exit $code"#;

/// What comes before this is of the user's shell, whose profile may print.
const BEGINS: &str = "orchctl-begins\n";

/// How long a host may take to answer at all, in seconds: one that is off costs no more.
const CONNECT_S: u32 = 10;
/// An idle connection ends by itself after so many seconds, should this process be killed.
const PERSIST_S: u32 = 60;
/// Lines of a failed command that people are shown: the last ones say why.
const LINES_SHOWN: usize = 12;
/// What `ssh` ends with when it has not brought a command to the host.
const NOT_DELIVERED: i32 = 255;
/// How `ssh` says that there is nobody, as opposed to somebody who refuses.
const SILENCE: [&str; 6] = [
    // Names that DHCP or mDNS give go with their hosts.
    "Could not resolve hostname",
    "Connection timed out",
    "Operation timed out",
    "No route to host",
    "Network is unreachable",
    "Host is down",
];
/// All that `ssh` says of a host behind a jump host: a shared connection drops the jump's errors.
const NO_JUMP: &str = "closed by UNKNOWN port 65535";
/// Arguments: the file, its mode. A program that runs keeps its old file, and nobody sees half of the new one.
const PUT: &str = r#"umask 077; cat > "$1.new" && chmod "$2" "$1.new" && mv -f "$1.new" "$1" || { rm -f "$1.new"; exit 1; }"#;

/// Why something was not done on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// Nobody answers: the host is off, or its network is.
    Off(String),
    /// `ssh`, `sudo` or the command itself failed; says why.
    Failed(String),
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Off(why) | Self::Failed(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for Error {}

/// What a command reads.
#[derive(Debug, Clone, Copy)]
pub enum Input<'a> {
    /// Nothing.
    Empty,
    /// Something that may be a secret: others on the hosts see arguments, and never this.
    Bytes(&'a [u8]),
    /// A file of this machine.
    File(&'a Path),
}

/// A host on which this user is root, or may become root by `sudo` without a password.
#[derive(Debug)]
pub struct Host {
    destination: String,
    /// Holds the socket of the shared connection, for this user alone.
    socket: TempDir,
    sudo: bool,
}

impl Host {
    /// Connects to `[user@]host`, or to a name of the user's ssh configuration.
    ///
    /// # Errors
    /// It is off, `ssh` is refused, or the user there can do nothing as root.
    pub async fn connect(destination: &str) -> Result<Self, Error> {
        if destination.is_empty() || destination.starts_with('-') {
            return Err(Error::Failed(format!("\"{destination}\" is no host: write [user@]host")));
        }
        let socket = socket_directory()
            .map_err(|error| Error::Failed(format!("cannot make a directory for ssh's socket: {error}")))?;
        let mut host = Self { destination: destination.to_owned(), socket, sudo: false };
        if host.run("id -u", &[]).await?.trim() != "0" {
            host.sudo = true;
            host.run("true", &[]).await.map_err(|error| match error {
                Error::Failed(why) => Error::Failed(format!(
                    "its user is not root and may not use sudo without a password ({why}): connect as root@HOST, or allow it in \
                     /etc/sudoers.d"
                )),
                off @ Error::Off(_) => off,
            })?;
        }
        Ok(host)
    }

    /// As it was given to [`connect`](Self::connect).
    pub fn destination(&self) -> &str {
        &self.destination
    }

    /// Runs a script of `sh` as root, with `$1` and so on; returns what it printed. After a restart of the host it connects anew.
    ///
    /// # Errors
    /// It does not end with 0, with its last lines on standard error.
    pub async fn run(&self, script: &str, arguments: &[&str]) -> Result<String, Error> {
        self.run_with(script, arguments, Input::Empty).await
    }

    /// As [`run`](Self::run), with something to read.
    ///
    /// # Errors
    /// As [`run`](Self::run); or the file cannot be read.
    pub async fn run_with(
        &self,
        script: &str,
        arguments: &[&str],
        input: Input<'_>,
    ) -> Result<String, Error> {
        let local = |error: std::io::Error| Error::Failed(format!("cannot run ssh: {error}"));
        let stdin = match input {
            Input::Empty => Stdio::null(),
            Input::Bytes(_) => Stdio::piped(),
            Input::File(path) => File::open(path)
                .map_err(|error| Error::Failed(format!("cannot read {}: {error}", path.display())))?
                .into(),
        };
        let mut command = Command::from(self.ssh());
        command.arg("--").arg(&self.destination).arg(self.line(script, arguments));
        let mut child = command
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(local)?;
        if let (Input::Bytes(bytes), Some(mut stdin)) = (input, child.stdin.take()) {
            // A command that ends without reading says itself why.
            let _ = stdin.write_all(bytes).await;
        }
        judge(&child.wait_with_output().await.map_err(local)?)
    }

    /// Puts a file there, in place of one that may be in use. `mode` is octal, such as `755`.
    ///
    /// # Errors
    /// As [`run_with`](Self::run_with).
    pub async fn put(&self, from: Input<'_>, to: &str, mode: &str) -> Result<(), Error> {
        self.run_with(PUT, &[to, mode], from).await.map(drop)
    }

    fn ssh(&self) -> std::process::Command {
        let mut command = std::process::Command::new("ssh");
        let path = self.socket.path().join("ssh");
        for option in [
            "BatchMode=yes".to_owned(),
            // Against settings for people: a terminal never passes on the end of a file, a command
            // of the configuration excludes ours, and a quiet ssh does not say that a host is off.
            "RequestTTY=no".to_owned(),
            "RemoteCommand=none".to_owned(),
            "LogLevel=INFO".to_owned(),
            "ControlMaster=auto".to_owned(),
            format!("ControlPath={}", path.display()),
            format!("ControlPersist={PERSIST_S}"),
            format!("ConnectTimeout={CONNECT_S}"),
            format!("ServerAliveInterval={CONNECT_S}"),
        ] {
            command.arg("-o").arg(option);
        }
        command
    }

    /// What the user's shell there is told.
    fn line(&self, script: &str, arguments: &[&str]) -> String {
        let sudo = if self.sudo { "sudo -n " } else { "" };
        let mut line = format!("{sudo}sh -c {} {}", quoted(OUTLAST), quoted(&one_line(script)));
        for argument in arguments {
            line.push(' ');
            line.push_str(&quoted(argument));
        }
        line
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // Local and immediate; a connection that is gone already is as good.
        let mut command = self.ssh();
        command.args(["-O", "exit", "--"]).arg(&self.destination);
        let _ = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    }
}

/// `ssh` hands commands and their input to whoever listens there, so the umask must not decide.
fn socket_directory() -> std::io::Result<TempDir> {
    tempfile::Builder::new().prefix("orchctl-ssh-").permissions(Permissions::from_mode(0o700)).tempdir()
}

/// One word for a shell, whatever is in it. tcsh looks for `!` within quotes too.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''").replace('!', r"'\!'"))
}

/// For `printf %b`: tcsh takes no line's end within quotes, and fish reads two backslashes as one.
fn one_line(script: &str) -> String {
    script.replace('\\', r"\0134").replace('\n', r"\n")
}

fn judge(output: &Output) -> Result<String, Error> {
    if output.status.success() {
        let printed = String::from_utf8_lossy(&output.stdout);
        let not_run = "its login ran something else than the command: does a profile there start another \
                       shell, or does sshd force a command?";
        let own = printed.split_once(BEGINS).map(|(_, own)| own.to_owned());
        return own.ok_or_else(|| Error::Failed(not_run.to_owned()));
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = said.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
    if output.status.code() != Some(NOT_DELIVERED) || last.is_empty() {
        return Err(Error::Failed(if last.is_empty() { output.status.to_string() } else { last }));
    }
    if SILENCE.iter().any(|words| last.contains(words)) {
        return Err(Error::Off(last));
    }
    if last.contains(NO_JUMP) {
        let help = "the jump host does not reach it, or refuses you; this says which: ssh HOST";
        return Err(Error::Off(format!("{last}\n{help}")));
    }
    let help = if last.contains("Host key verification failed") {
        "\nconnect once by hand and compare the key: ssh HOST"
    } else if last.contains("Permission denied") {
        "\nit has to let you in without a password: ssh-add, ssh-copy-id HOST"
    } else {
        ""
    };
    Err(Error::Failed(format!("{last}{help}")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn ended(code: i32, stderr: &str) -> Result<String, Error> {
        let status = std::process::ExitStatus::from_raw(code << 8);
        judge(&Output { status, stdout: b"orchctl-begins\nout".to_vec(), stderr: stderr.into() })
    }

    #[test]
    fn words_arrive_as_they_were_whatever_is_in_them() {
        let words = ["it's", "$HOME `id` \"x\"", "", "two\nlines", "-n", "*"];
        let line: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        let script = format!("for word in {}; do printf '%s|' \"$word\"; done", line.join(" "));
        let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&output.stdout), words.map(|word| format!("{word}|")).concat());
    }

    #[test]
    fn a_script_is_one_line_for_the_users_shell_whose_own_output_is_left_out() {
        let script = "if ! false; then\n  printf '%s\\n' \"$1\" \\\n 'a\\nb'\nfi";
        let line = format!("sh -c {} {} {}", quoted(OUTLAST), quoted(&one_line(script)), quoted("it's!"));
        assert!(!line.contains('\n') && line.matches('!').count() == line.matches("\\!").count(), "{line}");
        let output =
            std::process::Command::new("sh").args(["-c", &format!("printf Welcome; {line}")]).output();
        assert_eq!(judge(&output.expect("sh")), Ok("it's!\na\\nb\n".into()));
    }

    #[test]
    fn settings_for_a_person_at_a_terminal_do_not_count() {
        let socket = tempfile::tempdir().expect("a directory");
        let ssh = Host { destination: "nobody.invalid".into(), socket, sudo: false }.ssh();
        for option in ["RequestTTY=no", "RemoteCommand=none", "LogLevel=INFO"] {
            assert!(ssh.get_args().any(|argument| argument == option), "{option}");
        }
    }

    #[test]
    fn a_login_that_ends_well_without_running_the_script_is_a_failure() {
        let status = std::process::ExitStatus::from_raw(0);
        let output = Output { status, stdout: b"Welcome\n".to_vec(), stderr: Vec::new() };
        assert!(matches!(judge(&output), Err(Error::Failed(_))));
    }

    #[test]
    fn a_script_finds_the_programs_for_root_with_the_path_of_a_user() {
        let mut sh = std::process::Command::new("sh");
        let output = sh.args(["-c", OUTLAST, "echo $PATH"]).env("PATH", "/usr/bin:/bin").output();
        let path = judge(&output.expect("sh")).expect("it ran");
        assert!(path.starts_with("/usr/bin:/bin:") && path.contains(":/usr/sbin:"), "{path}");
    }

    #[test]
    fn a_script_outlasts_its_connection() {
        let dir = tempfile::tempdir().expect("a directory");
        let done = dir.path().join("done");
        let sh = |script| {
            let mut sh = std::process::Command::new("sh");
            sh.args(["-c", OUTLAST, script]).arg(&done);
            sh
        };
        let output = sh("echo out; echo wrong >&2; exit 4").output().expect("sh");
        assert_eq!((output.status.code(), &*output.stdout), (Some(4), &b"orchctl-begins\nout\n"[..]));
        assert_eq!(judge(&output), Err(Error::Failed("wrong".into())));
        let (_, closed) = std::io::pipe().expect("a pipe");
        sh(r#"set -e; echo unpacking >&2; touch "$1""#)
            .stdout(Stdio::null())
            .stderr(closed)
            .status()
            .expect("sh");
        assert!(done.exists());
    }

    #[test]
    fn a_host_that_is_off_differs_from_one_that_refuses() {
        assert_eq!(ended(0, "a warning"), Ok("out".into()));
        let off = "ssh: connect to host ws1 port 22: No route to host\r\n";
        assert!(matches!(ended(255, off), Err(Error::Off(_))));
        let behind_jump = "Connection closed by UNKNOWN port 65535\r\n";
        assert!(matches!(ended(255, behind_jump), Err(Error::Off(_))));
        let Err(Error::Failed(why)) = ended(255, "root@ws1: Permission denied (publickey).") else {
            panic!("it is on")
        };
        assert!(why.contains("ssh-copy-id"), "{why}");
        assert!(matches!(ended(255, ""), Err(Error::Failed(why)) if why.contains("255")));
        // A command may say the same of a host that it asks itself.
        assert!(matches!(ended(1, "curl: No route to host"), Err(Error::Failed(_))));
    }

    #[test]
    fn nobody_else_can_put_a_socket_in_place_of_the_shared_connections() {
        let directory = socket_directory().expect("a directory");
        assert_eq!(directory.path().metadata().expect("it is there").permissions().mode() & 0o077, 0);
    }
}
