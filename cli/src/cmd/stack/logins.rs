//! `stack deploy --with-registry-auth`

use std::collections::BTreeSet;

use compose::Stack;
use docker_credential::{CredentialRetrievalError, DockerCredential, get_credential};
use model::registry::{HUB, ImageName, TOKEN_USER};

use crate::{exit::Failure, output};

/// The name under which `docker login` keeps the login for Docker Hub.
const HUB_LOGIN: &str = "https://index.docker.io/v1/";

/// Gives a stack the logins that this machine has for the registries of its images.
pub(super) fn add(stack: &mut Stack) -> Result<(), Failure> {
    let specs = stack.services.iter().chain(stack.crons.iter().map(|cron| &*cron.job));
    let hosts: BTreeSet<&str> =
        specs.filter_map(|spec| Some(ImageName::parse(&spec.template.container.image)?.host)).collect();
    let mut lines = Vec::new();
    for host in hosts {
        match get_credential(if host == HUB { HUB_LOGIN } else { host }) {
            Ok(DockerCredential::UsernamePassword(name, password)) => {
                lines.push(format!("{host} {name}:{password}\n"))
            }
            Ok(DockerCredential::IdentityToken(token)) => {
                lines.push(format!("{host} {TOKEN_USER}:{token}\n"))
            }
            Err(CredentialRetrievalError::CredentialDecodingError) => {
                return Err(Failure::invalid(format!(
                    "the login for {host} is malformed; repeat docker login {host}"
                )));
            }
            // A credential helper also fails for a registry that it has no login for.
            Err(_) => output::note(format!("this machine has no login for {host}")),
        }
    }
    if !lines.is_empty() {
        stack.set_registry_logins(lines.concat().into_bytes());
    }
    Ok(())
}
