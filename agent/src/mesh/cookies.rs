//! What sticky cookies say of replicas: the same on every node, and nothing that anybody else could make up.
//!
//! The managers give all nodes one secret for it. Until they do, and in clusters whose nodes are not all upgraded, it follows from the cluster's
//! id, which is no secret. When the secret changes, cookies of before count for a while, so that nobody changes the replica for that.

use std::time::{Duration, Instant};

use model::{
    cluster::sealed::Clear,
    id::{ClusterId, ServiceId, TaskId},
};
use ring::hmac::{HMAC_SHA256, Key, sign};

/// A client that comes back within this gets a new cookie for its replica.
const HONOURED: Duration = Duration::from_secs(3600);

/// The seals of cookies.
#[derive(Debug)]
pub struct Cookies {
    /// For the cookies' names, which are none of a replica.
    names: Key,
    secret: Clear,
    present: Key,
    former: Option<(Key, Instant)>,
    /// Something was served already: clients have cookies.
    begun: bool,
}

impl Cookies {
    /// Those of a cluster without a secret.
    pub fn new(cluster: ClusterId) -> Self {
        let seed = ring::digest::digest(&ring::digest::SHA256, format!("orch cluster {cluster}").as_bytes());
        let names = Key::new(HMAC_SHA256, seed.as_ref());
        Self { present: names.clone(), names, secret: Clear::default(), former: None, begun: false }
    }

    /// Takes up the managers' secret; an empty one changes nothing.
    pub fn follow(&mut self, secret: &Clear, now: Instant) {
        if !secret.is_empty() && *secret != self.secret {
            let former = std::mem::replace(&mut self.present, Key::new(HMAC_SHA256, secret.reveal()));
            self.former = self.begun.then_some((former, now));
            self.secret.clone_from(secret);
        }
        self.begun = true;
        self.former.take_if(|(_, since)| now.duration_since(*since) > HONOURED);
    }

    /// What a cookie says of a task of a service; without a task, what the service's cookie is called by.
    pub fn present(&self, service: ServiceId, task: TaskId) -> String {
        opaque(if task == TaskId(0) { &self.names } else { &self.present }, service, task)
    }

    /// What earlier ones said that still count.
    pub fn former(&self) -> Option<impl Fn(ServiceId, TaskId) -> String> {
        let (key, _) = self.former.as_ref()?;
        Some(move |service, task| opaque(key, service, task))
    }
}

fn opaque(key: &Key, service: ServiceId, task: TaskId) -> String {
    let mut ids = service.0.to_be_bytes().to_vec();
    ids.extend(task.0.to_be_bytes());
    sign(key, &ids).as_ref()[..9].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_knows_the_cluster_makes_no_cookie_and_those_of_before_count_for_a_while() {
        let (service, task, begin) = (ServiceId(1), TaskId(2), Instant::now());
        let mut cookies = Cookies::new(ClusterId(7));
        cookies.follow(&Clear::default(), begin);
        let (name, public) = (cookies.present(service, TaskId(0)), cookies.present(service, task));
        assert!(cookies.former().is_none());
        let [one, other] = ["one", "another"].map(|secret| Clear::new(secret.as_bytes().to_vec()));
        cookies.follow(&one, begin);
        assert_eq!(cookies.present(service, TaskId(0)), name, "the cookie keeps its name");
        let secret = cookies.present(service, task);
        assert_ne!(secret, public);
        assert_eq!(cookies.former().map(|former| former(service, task)), Some(public));
        cookies.follow(&one, begin + HONOURED * 2);
        assert!(cookies.former().is_none());

        // A process that begins with the secret has given out no other cookies.
        let mut next = Cookies::new(ClusterId(7));
        next.follow(&one, begin);
        assert!(next.former().is_none() && next.present(service, task) == secret);
        next.follow(&other, begin);
        assert_eq!(next.former().map(|former| former(service, task)), Some(secret));
    }
}
