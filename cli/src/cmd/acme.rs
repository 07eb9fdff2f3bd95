//! `acme …`

use model::{
    cluster::{Object, ObjectKind},
    request::Request,
    time::ClusterTime,
    traffic::acme::{AcmeSpec, AcmeView, Certificate},
};

use super::{Session, certificates, delete};
use crate::{
    args::{AcmeCommand, AcmeSet, Names},
    exit::{Code, Failure},
    output::{age::date, table::Table},
};

/// Runs a command about authorities that issue certificates.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: AcmeCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        AcmeCommand::Set(set) => {
            let spec = spec(*set)?;
            client.change(Request::put(Object::AcmeAuthority(Box::new(spec.clone())))).await?;
            session.print(&spec, || format!("{}; ports with tls=auto have certificates of it", spec.name));
        }
        AcmeCommand::Ls(flags) => {
            let mut views: Vec<AcmeView> = client.ask(Request::List(ObjectKind::AcmeAuthority)).await?;
            if !session.global.json && !flags.quiet {
                views = views.into_iter().flat_map(by_certificate).collect();
            }
            session.list(&flags, &views, |view| view.authority.spec.name.clone(), || table(&views))?;
        }
        AcmeCommand::Rm(Names { names }) => {
            delete(session, &client, ObjectKind::AcmeAuthority, &names).await?
        }
    }
    Ok(Code::DONE)
}

fn spec(set: AcmeSet) -> Result<AcmeSpec, Failure> {
    let AcmeSet { name, directory, email, ca, eab_key_id: key_id, eab_secret: key, hosts } = set;
    Ok(AcmeSpec { name, directory, email, authority: certificates(ca.as_ref())?, key_id, key, hosts })
}

/// A view for each certificate, or one for an authority that was asked for none.
fn by_certificate(view: AcmeView) -> Vec<AcmeView> {
    let alone =
        |one: &Certificate| AcmeView { authority: view.authority.clone(), certificates: vec![one.clone()] };
    if view.certificates.is_empty() { vec![view] } else { view.certificates.iter().map(alone).collect() }
}

/// One row for each view, with its first certificate.
fn table(views: &[AcmeView]) -> Table {
    let mut table = Table::new(["NAME", "DIRECTORY", "CERTIFICATE FOR", "ENDS", "PROBLEM"]);
    for AcmeView { authority, certificates } in views {
        let [hosts, ends, problem] = certificates.first().map(cells).unwrap_or_default();
        table.row([authority.spec.name.clone(), authority.spec.directory.clone(), hosts, ends, problem]);
    }
    table
}

fn cells(Certificate { hosts, ends, problem, .. }: &Certificate) -> [String; 3] {
    let ends = if *ends == ClusterTime(0) { "not issued yet".into() } else { date(*ends) };
    [hosts.iter().cloned().collect::<Vec<_>>().join(", "), ends, problem.clone()]
}
