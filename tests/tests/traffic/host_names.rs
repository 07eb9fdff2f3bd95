//! A container's host name means nothing to containers that share no network with it.

use tests::names::Names;

use super::{networks::inside, *};

#[test]
fn host_name_does_not_shadow_a_name_of_the_site_for_other_containers() {
    let Some(site) = Site::start("a host name of the site", 1) else { return };
    let (name, address) = ("ldap.site.test", site.host(0).address());
    let lab = site.cluster.lab();
    let _names = Names::start(lab, &[(name.into(), address)]).expect("a name server");
    site.create("other", 1, &["--hostname", name]);
    site.create("client", 1, &[]);
    let resolve = |name: &str| inside(&site, "client", &["resolve", name]);
    let answer = wait::until("an answer", PATIENCE, || resolve(name).ok()).expect("the name is known");
    assert_eq!(answer.trim(), address.to_string());
    let container = site.cluster.containers("other").remove(0);
    resolve(&container.id[..12]).expect_err("the engine's names for a container are not known either");
}
