//! `import swarm`, from a socket that answers as a Swarm's manager does.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;

use serde_json::{Value, json};
use tests::cluster::{Cluster, Plan};

/// Stack `shop`, with a network and a secret that are not its own.
fn list(path: &str) -> Value {
    let service = |name: &str, template: Value| {
        let (labels, mode) =
            (json!({ "com.docker.stack.namespace": "shop" }), json!({ "Replicated": { "Replicas": 2 } }));
        json!({ "Spec": { "Name": name, "Labels": labels, "Mode": mode, "TaskTemplate": template } })
    };
    let secret = json!({ "SecretID": "s1", "SecretName": "pw", "File": { "Name": "pw" } });
    let placement = json!({ "Constraints": ["node.Hostname != H1", "node.role == Worker"] });
    let mut web = service(
        "shop_web",
        json!({ "ContainerSpec": { "Image": "web:1" }, "Networks": [{ "Target": "n1" }], "Placement": placement }),
    );
    web["Spec"]["EndpointSpec"] = json!({ "Ports": [{ "TargetPort": 80 }] });
    web["Endpoint"] = json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": 30007 }] });
    let mut job = service("shop_migrate", json!({ "ContainerSpec": { "Image": "db:1" } }));
    job["Spec"]["Mode"] = json!({ "ReplicatedJob": {} });
    let proc = json!({ "Type": "bind", "Source": "/proc", "Target": "/host", "ReadOnly": true });
    let mut exporter =
        service("exporter", json!({ "ContainerSpec": { "Image": "exporter:1", "Mounts": [proc] } }));
    exporter["Spec"]["Mode"] = json!({ "Global": {} });
    exporter["Spec"]["Labels"] = json!({ "com.docker.stack.namespace": "metrics" });
    match path {
        "/networks/n2?scope=swarm" => json!({ "Id": "n2", "Name": "host", "Driver": "host" }),
        "/services" => json!([
            web,
            job,
            exporter,
            service(
                "shop_probe",
                json!({ "ContainerSpec": { "Image": "probe:1" }, "Networks": [{ "Target": "n2" }] })
            ),
            service("shop_db", json!({ "ContainerSpec": { "Image": "db:1", "Secrets": [secret] } })),
        ]),
        "/networks" => json!([{ "Id": "n1", "Name": "proxy", "Driver": "overlay", "Labels": {} }]),
        "/nodes" => json!([
            {
                "Description": { "Hostname": "h1", "Engine": { "Labels": { "disk": "ssd" } } },
                "Spec": { "Availability": "drain" }, "Status": { "State": "ready" },
            },
            { "Description": { "Hostname": "h1" }, "Spec": { "Labels": { "stale": "yes" } } },
        ]),
        "/secrets" => json!([{ "ID": "s1", "Spec": { "Name": "pw" } }]),
        _ => json!([]),
    }
}

#[test]
fn a_stack_comes_with_what_it_uses_and_is_told_how_to_start() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (ctl, socket, value) = (cluster.ctl(), cluster.dir().join("swarm.sock"), cluster.dir().join("pw"));
    let listener = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let body = list(head[0].split(' ').nth(1).expect("a path")).to_string();
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("sent");
            open.push(stream);
        }
    });
    let from = format!("unix://{}", socket.display());
    let import = |stack| ctl.say(&["import", "swarm", "--from", &from, "--stack", stack]);
    assert_eq!(import("shpo").code, 2);
    ctl.ok(&["policy", "set", "probe", "--service", "shop_probe", "--grant-network-host"]).expect("granted");
    let rows = |words: &[&str]| {
        let said = ctl.say(&[&["import", "swarm", "--json", "--from", &from], words].concat());
        let steps: Vec<Value> = serde_json::from_str(&said.out).expect("JSON");

        Vec::from_iter(
            steps.iter().filter(|it| it["kind"] != "node").map(|it| (it["name"].clone(), it["what"].clone())),
        )
    };
    assert_eq!(
        rows(&["--stack", "metrics", "--dry-run"]),
        [(json!("exporter"), json!("refused"))],
        "it lacks a grant"
    );
    let predicted = rows(&["--stack", "shop", "--dry-run"]);
    assert!(
        predicted.contains(&(json!("shop_db"), json!("refused"))),
        "its secret is missing: {predicted:?}"
    );
    let first = import("shop");
    for (name, what) in &predicted {
        let row =
            first.out.lines().map(|line| Vec::from_iter(line.split_whitespace())).find(|row| row[1] == name);
        assert_eq!(row.expect("a row")[2], what, "{name}");
    }
    assert!(first.code == 1 && first.out.contains("orchctl secret create pw"), "{first:?}");
    assert!(first.err.ends_with("orchctl scale shop_web=2 shop_probe=2"), "{first:?}");
    for remark in ["is a job", "node.role is dropped", "--availability drain h1", "label disk=ssd"] {
        assert!(first.out.contains(remark), "{first:?}");
    }
    assert!(!first.out.contains("stale"), "{first:?}");
    let web = cluster.service("shop_web").expect("imported").to_string();
    assert!(web.contains("30007") && web.contains("node.hostname!=h1"), "{web}");
    assert!(web.contains(r#""order":"stop-first""#), "as in a Swarm that was told none: {web}");
    std::fs::write(&value, "x").expect("written");
    ctl.ok(&["secret", "create", "pw", value.to_str().expect("text")]).expect("made");
    let second = import("shop");
    assert!(second.code == 0 && second.err.contains("shop_web=2 shop_probe=2 shop_db=2"), "{second:?}");
}
