//! A manager that is locked with a passphrase: it waits, before it takes any part, until somebody types it.
//!
//! The passphrase comes over a socket in the data directory, which only the manager's own user can open. Nothing of it is kept but the
//! key that it becomes.

use std::{
    fs,
    io::{BufRead as _, IsTerminal as _},
    os::{fd::AsFd, unix::fs::PermissionsExt as _},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use rustix::{
    process::{Signal, kill_current_process_group},
    termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr},
};
use seal::Keyring;
use telemetry::{output, say};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
};
use zeroize::Zeroizing;

use crate::{
    dir::DataDir,
    entropy,
    keyring::{self, Found, KeyFile, Lock, Locked, MIN_PASSPHRASE},
    storage,
};

const SOCKET: &str = "unlock.sock";
/// The longest passphrase.
const MAX_PASSPHRASE: u64 = 1024;
/// Whoever connects types it, or has typed it, within so long.
const PATIENCE: Duration = Duration::from_secs(60);

/// The keyring, as soon as it is unlocked.
///
/// # Errors
/// It cannot be read or opened.
pub async fn wait(dir: &DataDir) -> Result<(KeyFile, Keyring)> {
    match keyring::find(dir)? {
        Found::Open(file, ring) => Ok((file, ring)),
        Found::Locked(locked) => listen(dir, &locked).await,
    }
}

async fn listen(dir: &DataDir, locked: &Locked) -> Result<(KeyFile, Keyring)> {
    let path = dir.root().join(SOCKET);
    // One that a former life left; the log's lock says that nobody else listens.
    drop(fs::remove_file(&path));
    let listener =
        UnixListener::bind(&path).with_context(|| format!("cannot listen on {}", path.display()))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    let what = format!("locked: orch-manager unlock --dir {}", dir.root().display());
    tracing::warn!("{what}");
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready, sd_notify::NotifyState::Status(&what)]);
    loop {
        let (mut stream, _) = listener.accept().await.context("the socket for the passphrase")?;
        let read = tokio::time::timeout(PATIENCE, line(&mut stream)).await;
        let Ok(Ok(passphrase)) = read else { continue };
        let opened = locked.unlock(&passphrase)?;
        let answer: &[u8] = if opened.is_some() { b"unlocked\n" } else { b"wrong\n" };
        drop(stream.write_all(answer).await);
        if let Some(opened) = opened {
            drop(fs::remove_file(&path));
            tracing::info!("unlocked");
            return Ok(opened);
        }
        tracing::warn!("a wrong passphrase was given");
    }
}

async fn line(stream: &mut UnixStream) -> Result<Zeroizing<Vec<u8>>> {
    let mut line = Zeroizing::new(Vec::new());
    BufReader::new(stream.take(MAX_PASSPHRASE)).read_until(b'\n', &mut line).await?;
    line.pop_if(|last| *last == b'\n');
    Ok(line)
}

/// `orch-manager unlock`
///
/// # Errors
/// Nothing waits for a passphrase there, or another one is right.
pub async fn unlock(root: &Path) -> Result<()> {
    let path = root.join(SOCKET);
    let mut stream = UnixStream::connect(&path).await.with_context(|| {
        format!("no manager in {} waits for a passphrase (cannot reach {})", root.display(), path.display())
    })?;
    let mut passphrase = ask("Passphrase: ")?;
    passphrase.push(b'\n');
    stream.write_all(&passphrase).await?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer).await?;
    ensure!(answer.trim() == "unlocked", "this is not the passphrase");
    say!("unlocked");
    Ok(())
}

/// `orch-manager lock`
///
/// # Errors
/// The manager runs, its keyring does not open, or a file cannot be written.
pub async fn relock(root: &Path, lock: Lock) -> Result<()> {
    let dir = DataDir::new(root);
    dir.identity()?;
    let (log, _) = storage::open(&dir.raft(), false, entropy::number()?).context("stop the manager first")?;
    let (file, ring) = open(&dir)?;
    let passphrase = (lock == Lock::Passphrase).then(new_passphrase).transpose()?;
    let new = keyring::relock(
        &dir,
        (&file, &ring),
        lock,
        passphrase.as_ref().map(|passphrase| passphrase.as_slice()),
    )?;
    crate::backup::local::change_key(&dir, file.key(), new.key())?;
    drop(log);
    match lock {
        Lock::Passphrase => {
            say!("Locked. After each start: orch-manager unlock --dir {}", root.display())
        }
        Lock::Credential => say!("From now on the service manager's credential opens the keyring."),
        Lock::File => say!("From now on a new key file beside the keyring opens it."),
    }
    say!(
        "What opened it before may lie in backups of this directory: orchctl secret rotate-key makes that worthless."
    );
    Ok(())
}

/// The key of a manager's certificate, for a command that asks in the manager's name, whether that runs or not.
///
/// # Errors
/// It is sealed and does not open.
pub fn own_key(dir: &DataDir) -> Result<Zeroizing<String>> {
    if let Some(key) = dir.clear_key() {
        return Ok(Zeroizing::new(key));
    }
    let advice = "this manager's key is sealed; an admin's orchctl manager remove and transfer do the same";
    let (file, ring) = open(dir).context(advice)?;
    file.identity(dir, &ring)
}

/// The keyring of a manager that does not run; its passphrase is asked for.
///
/// # Errors
/// It does not open.
pub fn open(dir: &DataDir) -> Result<(KeyFile, Keyring)> {
    match keyring::find(dir)? {
        Found::Open(file, ring) => Ok((file, ring)),
        Found::Locked(locked) => {
            let passphrase = ask("Present passphrase: ")?;
            locked.unlock(&passphrase)?.context("this is not the passphrase")
        }
    }
}

fn new_passphrase() -> Result<Zeroizing<Vec<u8>>> {
    let passphrase = ask("New passphrase: ")?;
    ensure!(passphrase.len() >= MIN_PASSPHRASE, "a passphrase has {MIN_PASSPHRASE} letters at least");
    if std::io::stdin().is_terminal() && ask("Again: ")? != passphrase {
        bail!("these are two different passphrases");
    }
    Ok(passphrase)
}

/// A line from the terminal, which does not show it, or from standard input.
///
/// # Errors
/// There is none.
pub fn ask(prompt: &str) -> Result<Zeroizing<Vec<u8>>> {
    let stdin = std::io::stdin();
    let mut line = Zeroizing::new(String::new());
    if stdin.is_terminal() {
        let typed = hidden_line(&stdin, || output::err(prompt));
        output::err("\n");
        let Some(typed) = typed.context("cannot read the passphrase")? else {
            let _ = kill_current_process_group(Signal::INT);
            bail!("interrupted");
        };
        line = typed;
    } else {
        stdin.lock().read_line(&mut line).context("cannot read the passphrase")?;
    }
    let line = Zeroizing::new(line.trim_end_matches(['\r', '\n']).as_bytes().to_vec());
    ensure!(!line.is_empty(), "there is no passphrase on standard input");
    Ok(line)
}

/// `None`: Ctrl-C, which is a key here: as a signal it would leave the terminal without echo.
fn hidden_line(terminal: &impl AsFd, prompt: impl FnOnce()) -> Result<Option<Zeroizing<String>>> {
    let shown = tcgetattr(terminal)?;
    let interrupt = shown.special_codes[SpecialCodeIndex::VINTR];
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VEOL] = interrupt;
    tcsetattr(terminal, OptionalActions::Flush, &hidden)?;
    prompt();
    // One read of a terminal is one line, of at most 4,096 bytes.
    let mut line = Zeroizing::new([0_u8; 4096]);
    let read = rustix::io::read(terminal, &mut line[..]);
    tcsetattr(terminal, OptionalActions::Flush, &shown)?;
    let line = &line[..read?];
    if line.last() == Some(&interrupt) {
        return Ok(None);
    }
    Ok(Some(Zeroizing::new(str::from_utf8(line)?.to_owned())))
}

#[cfg(test)]
mod tests {
    use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

    use super::*;

    #[test]
    fn the_terminal_shows_input_again_after_a_passphrase_and_after_ctrl_c() {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let keyboard = openpt(flags).unwrap();
        unlockpt(&keyboard).unwrap();
        let terminal = ioctl_tiocgptpeer(&keyboard, flags).unwrap();
        let before = tcgetattr(&terminal).unwrap().local_modes;
        for (keys, expected) in [("secret\n", Some("secret\n")), ("sec\x03\n", None)] {
            let press = || assert_eq!(rustix::io::write(&keyboard, keys.as_bytes()), Ok(keys.len()));
            let line = hidden_line(&terminal, press).unwrap();
            assert_eq!(line.as_deref().map(String::as_str), expected);
            assert_eq!(tcgetattr(&terminal).unwrap().local_modes, before);
        }
    }
}
