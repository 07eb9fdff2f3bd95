//! `backup …`

use std::{
    fs::{self, File},
    io::{self, BufReader, IsTerminal as _, Write},
    path::Path,
};

use ::backup::{Opener, file::NewFile};
use model::{
    cluster::{
        backup::{BackupCounts, BackupView, SealTo},
        sealed::Clear,
    },
    request::Request,
    time::ClusterTime,
};
use zeroize::Zeroizing;

use crate::{
    args::{Backup, BackupCommand},
    client::BackupItem,
    cmd::Session,
    exit::{Code, Failure},
    output, terminal,
};

/// Writes a backup, or looks at one.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, flags: Backup) -> Result<Code, Failure> {
    let Backup { command, file, recipients, password_stdin } = flags;
    match (command, file) {
        (Some(BackupCommand::Inspect { file, identity, password_stdin }), _) => {
            let view = inspect(&file, identity.as_deref(), password_stdin)?;
            session.print(&view, || text(&view));
        }
        (None, Some(file)) => write(session, &file, seal_to(recipients, password_stdin)?).await?,
        (None, None) => return Err(Failure::invalid("name the file that the backup goes to")),
    }
    Ok(Code::DONE)
}

fn seal_to(recipients: Vec<String>, from_stdin: bool) -> Result<SealTo, Failure> {
    let to = if recipients.is_empty() {
        let passphrase = terminal::password("New passphrase: ", from_stdin)?;
        if !from_stdin && *terminal::password("Again: ", false)? != *passphrase {
            return Err(Failure::invalid("these are two different passphrases"));
        }
        SealTo::Passphrase(Clear::new(passphrase.as_bytes().to_vec()))
    } else {
        SealTo::Recipients(recipients)
    };
    ::backup::check(&to).map_err(|error| Failure::invalid(error.to_string()))?;
    Ok(to)
}

async fn write(session: &Session, path: &Path, to: SealTo) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::file("write", path, &error);
    if path == Path::new("-") {
        let mut out = io::stdout();
        if out.is_terminal() {
            return Err(Failure::invalid("a terminal cannot take a backup: name a file, or pipe it on"));
        }
        let view = fetch(session, to, |part| out.write_all(part).map_err(failed)).await?;
        out.flush().map_err(failed)?;
        output::note(text(&view));
        return Ok(());
    }
    let writing = async {
        let mut file = NewFile::create(path).map_err(failed)?;
        let view = fetch(session, to, |part| file.write_all(part).map_err(failed)).await?;
        file.keep().map(|()| view).map_err(failed)
    };
    // A signal that ends the process would leave the unfinished file, so it is listened for first.
    let view = tokio::select! {
        biased;
        () = terminal::interrupted() => {
            return Err(Failure::new(Code::INTERRUPTED, "interrupted; no backup was written"));
        }
        view = writing => view?,
    };
    session.print(&view, || text(&view));
    Ok(())
}

async fn fetch(
    session: &Session,
    to: SealTo,
    mut take: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<BackupView, Failure> {
    let client = session.client()?;
    let mut parts = client.backup(Request::Backup(to)).await?;
    loop {
        match parts.next().await? {
            BackupItem::Part(part) => take(&part)?,
            BackupItem::End(view) => return Ok(*view),
        }
    }
}

fn inspect(path: &Path, identity: Option<&Path>, from_stdin: bool) -> Result<BackupView, Failure> {
    let unreadable = |path: &Path, error: &io::Error| Failure::file("read", path, error);
    let read = || File::open(path).map(BufReader::new).map_err(|error| unreadable(path, &error));
    let wrong = |error: ::backup::OpenError| Failure::error(format!("{}: {error}", path.display()));
    let opener = match identity {
        Some(identity) => {
            let text = fs::read_to_string(identity).map_err(|error| unreadable(identity, &error))?;
            Opener::Keys(Zeroizing::new(text))
        }
        None if ::backup::wants_passphrase(read()?).map_err(wrong)? => {
            Opener::Passphrase(terminal::password("Passphrase of the backup: ", from_stdin)?)
        }
        None => return Err(wrong(::backup::OpenError::NeedsKeys)),
    };
    ::backup::open(read()?, &opener).map(|backup| backup.view).map_err(wrong)
}

fn text(view: &BackupView) -> String {
    let BackupCounts { services, crons, nodes, networks, items, users } = view.counts;
    format!(
        "cluster {} of {}, at index {} of the log, by version {}\n\
         managers: {}\n\
         services: {services}, crons: {crons}, nodes: {nodes}, networks: {networks}, secrets and configs: {items}, users: {users}",
        view.cluster,
        declaration::units::time_text(ClusterTime(view.made.0)),
        view.index,
        view.version,
        view.managers.join(", "),
    )
}
