//! What one team reads of another through orchctl, the HTTP API and the Docker API.

use tests::cluster::{Cluster, Plan};
use tokio::runtime::Runtime;

use crate::rest::client;

const PASSWORD: &str = "hunter2";
const SERVICE: &str = "service create --detach --name shop --replicas 0 --label app=shop --label note=hunter2 \
    --container-label note=hunter2 --health-cmd hunter2 --pre-deploy hunter2 --config conf app:1 serve hunter2";

#[test]
fn no_interface_shows_another_teams_passwords() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let words = |line: &'static str| Vec::from_iter(line.split_whitespace());
    let path = |name: &str| cluster.dir().join(name).display().to_string();
    assert_eq!(cluster.ctl().say_to(&words("config create --label app=shop conf -"), PASSWORD).code, 0);
    cluster.ctl().ok(&words(SERVICE)).expect("a service");
    let runtime = Runtime::new().expect("a runtime");

    for (user, role, is_owner) in [("ann", "team:app=shop", true), ("eve", "team:app=mx", false)] {
        let (context, certificates) = (path(&format!("{user}.toml")), path(user));
        cluster.ctl().ok(&["user", "create", user, "--role", role, "--out", &context]).expect("a user");
        let ctl = cluster.ctl().with_config(context.into());
        for command in [
            "service inspect --spec shop",
            "config inspect conf",
            "get services -o yaml",
            "get configs -o yaml",
        ] {
            let shown = ctl.ok(&words(command)).expect(command);
            assert_eq!(shown.contains(PASSWORD), is_owner, "{user}, {command}: {shown}");
        }
        assert_eq!(ctl.say(&words("config inspect --value conf")).code, if is_owner { 0 } else { 4 });
        assert_eq!(
            ctl.say(&words("service update --detach --force shop")).code,
            if is_owner { 0 } else { 4 }
        );

        ctl.ok(&["context", "docker", "--dir", &certificates]).expect("a certificate");
        let client = client(certificates.as_ref(), true);
        for (path, marker) in [
            ("v1/services", PASSWORD),
            ("v1/services/shop", PASSWORD),
            ("v1.43/services", PASSWORD),
            ("v1.43/services/shop", PASSWORD),
            // The password in base64.
            ("v1.43/configs/conf", "aHVudGVyMg"),
        ] {
            let request = client.get(format!("https://{}/{path}", cluster.address(0)));
            let body = runtime.block_on(async { request.send().await?.error_for_status()?.text().await });
            let body = body.expect(path);
            assert_eq!(body.contains(marker), is_owner, "{user}, {path}: {body}");
        }
    }
}
