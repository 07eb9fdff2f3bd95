//! The mesh process alone: the real program, an agent's side of its control socket, and replicas on addresses of loopback.

#[cfg(test)]
mod access;
#[cfg(test)]
mod backend;
#[cfg(test)]
mod client;
#[cfg(test)]
mod connections;
#[cfg(test)]
mod h2c;
#[cfg(test)]
mod http;
#[cfg(test)]
mod messages;
#[cfg(test)]
mod namespace;
#[cfg(test)]
mod neighbours;
#[cfg(test)]
mod networks;
#[cfg(test)]
mod outage;
#[cfg(test)]
mod remote;
mod rotation;
#[cfg(test)]
mod secure;
#[cfg(test)]
mod stage;
#[cfg(test)]
mod strangers;
#[cfg(test)]
mod tcp;
#[cfg(test)]
mod upgrade;
#[cfg(test)]
mod user;
