//! What comes in between while a command runs.

use cli::context::{Context, Contexts};
use model::{id::ClusterId, request::Response};

use crate::fake::Site;

#[tokio::test]
async fn a_renewal_does_not_undo_a_logout_during_its_call() {
    let site = Site::new();
    let path = site.dir.path().join("config.toml");
    let config = path.clone();
    let manager = site
        .manager(Vec::new(), move |_, _| {
            let before = Contexts::change(&config, |contexts| {
                let before = contexts.contexts[0].clone();
                let (certificate, key, method) = (String::new(), String::new(), Some("site".into()));
                contexts.put(Context { certificate, key, method, ..before.clone() });
                Ok(before)
            });
            let Context { certificate, ca: authority, .. } = before.expect("logged out");
            let (cluster, managers) = (ClusterId(1), Vec::new());
            Ok(Response::Joined {
                certificate,
                authority,
                cluster,
                node: None,
                member: None,
                managers,
                pool: None,
            })
        })
        .await;
    let ended = site.run(&manager, "context renew").await;
    assert!(ended.code != Some(0) && ended.err.contains("is logged out"), "{ended:?}");
    assert!(Contexts::load(&path).expect("readable").contexts[0].key.is_empty());
}
