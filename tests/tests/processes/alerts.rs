//! Who is told what needs a person: Nagios by its plug-in, people by alerts.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use serde_json::Value;
use tests::cluster::{Cluster, PATIENCE, Plan};
use tests::image::{MIMIC_1, MIMIC_FAILING};
use tests::issuer::Issuer;

#[test]
fn a_plug_in_says_in_a_line_and_an_exit_code_whether_somebody_is_needed() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let ctl = cluster.ctl();
    let check = |args: &[&str]| {
        let said = ctl.say(&[&["check"], args].concat());
        assert_eq!((said.out.lines().count(), &*said.err), (1, ""), "{said:?}");
        (said.code, said.out)
    };
    let well = || Some(check(&[])).filter(|(code, _)| *code == 0);
    let (_, line) = cluster.ask("all managers to be well", PATIENCE, well).expect("they are");
    assert!(line.starts_with("ORCH OK - No services yet | problems=0;;;0 "), "{line}");
    assert!(line.ends_with(" managers=3;;;0;3"), "{line}");

    let create =
        ["service", "create", "--name", "web", "--replicas", "2", "--detach", "registry.example/web:1"];
    ctl.ok(&create).expect("a service that waits for a node");
    let missed = || Some(check(&["web"])).filter(|(code, _)| *code == 2);
    let (_, line) = cluster.ask("the service to be missed", PATIENCE, missed).expect("missed");
    assert!(line.starts_with("ORCH CRITICAL - web: 0 of 2 replicas serve; slot 1"), "{line}");
    assert!(line.ends_with(" | replicas=0;;;0;2"), "{line}");
    assert_eq!(check(&[]).0, 2);
    let (code, line) = check(&["wbe"]);
    assert_eq!((code, &*line), (3, "ORCH UNKNOWN - there is no service \"wbe\""));

    cluster.manager(0).freeze().expect("silent");
    let other = cluster.manager(1).name();
    let answers = || Some(check(&["manager", other])).filter(|(code, _)| *code == 0);
    cluster.ask("another manager to speak for the rest", PATIENCE, answers).expect("it does");
    (1..3).for_each(|manager| cluster.manager(manager).kill().expect("killed"));
    assert_eq!(check(&[]).0, 2, "silence is no good sign");
}

#[test]
fn run_that_is_stuck_is_a_problem_of_its_cron() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    ctl.ok(&["cron", "set", "--name", "mx-sync", "--schedule", "0 4 1 1 *", MIMIC_1]).expect("declared");
    ctl.ok(&["cron", "run-now", "mx-sync", "--detach"]).expect("a job that waits for a node");
    let told = || Some(ctl.say(&["check"])).filter(|said| said.code == 1);
    let said = cluster.ask("it to be told of", PATIENCE, told).expect("it is");
    assert!(said.out.starts_with("ORCH WARNING - mx-sync: job mx-sync-r"), "{said:?}");
}

#[test]
fn replica_that_starts_slowly_in_a_release_needs_nobody() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    ctl.ok(&["service", "create", "--name", "web", "--update-order", "start-first", MIMIC_1])
        .expect("created");
    cluster.node(0).agent().hang_up().expect("SIGHUP ends no agent");
    let never = "tcp:9,interval=200ms";
    ctl.ok(&["service", "update", "web", "--probe-startup", never, "--detach"]).expect("updated");
    let starts = || Some(ctl.say(&["why", "web"]).out).filter(|why| why.contains("has not started yet"));
    cluster.ask("the successor's probe to fail", PATIENCE, starts).expect("it does");
    let said = ctl.say(&["check", "web"]);
    assert_eq!(said.code, 0, "{said:?}");
}

#[test]
fn global_service_that_was_given_up_everywhere_is_down() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    let create = ["service", "create", "--name", "scan", "--mode", "global", "--restart-condition", "none"];
    ctl.ok(&[&create[..], &["--detach", MIMIC_FAILING]].concat()).expect("created");
    let has_failed = || Some(ctl.say(&["check", "scan"])).filter(|said| said.out.contains("has failed"));
    let said = cluster.ask("its replica to fail", PATIENCE, has_failed).expect("it does");
    assert!(said.code == 2 && said.out.contains("0 of 1 replicas"), "{said:?}");

    ctl.ok(&["node", "drain", cluster.node(0).name()]).expect("drained");
    let is_unwanted = || ctl.say(&["check", "scan"]).out.contains("replicas=0;;;0;0").then_some(());
    cluster.ask("no replica to be wanted there", PATIENCE, is_unwanted).expect("none is");
}

#[test]
fn workstation_that_is_off_hides_no_problem_of_its_successor() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (ctl, agent) = (cluster.ctl(), cluster.node(0).agent());
    ctl.ok(&["node", "update", "h1", "--class", "workstation"]).expect("it is one");
    agent.kill().expect("switched off");
    cluster.wait_node("h1", "down", PATIENCE).expect("it is missed");
    assert_eq!(ctl.say(&["check"]).code, 0);
    assert_eq!(agent.call(&["leave"]).expect("it forgets who it was").code, 0);
    let token = cluster.token("agent", 1).expect("a token");
    let join = ["join", "--manager", &cluster.address(0), "--token", &token, "--hostname", "h1"];
    assert_eq!(agent.call(&join).expect("it joins anew").code, 0);
    agent.start().expect("it runs");
    let is_up = || ctl.ok(&["node", "ls"]).ok().filter(|list| list.contains("ready"));
    cluster.ask("the new node", PATIENCE, is_up).expect("it is there");
    let said = ctl.say(&["check"]);
    assert!(said.out.starts_with("ORCH WARNING - h1"), "{said:?}");
}

#[test]
fn service_that_is_removed_while_it_is_down_is_not_called_back() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (ctl, pager) = (cluster.ctl(), Issuer::start().expect("a receiver"));
    let (ca, url) = (cluster.dir().join("ca.pem"), format!("{}/hooks/it", pager.url()));
    std::fs::write(&ca, pager.authority()).expect("written");
    let set = ["alert", "set", "it", "--webhook", &url, "--ca", ca.to_str().expect("text"), "--after", "1s"];
    ctl.ok(&set).expect("declared");
    let heard = |what: &str| {
        let heard = || pager.posted().iter().map(|(_, it)| it.to_string()).find(|it| it.contains(what));
        cluster.ask(what, PATIENCE, heard).expect("it is told")
    };
    let slow = "--env MIMIC_IGNORE_TERM=1 --stop-grace-period 10m --probe-readiness tcp:9,interval=200ms";
    let create = format!("service create --name web --detach {slow} {MIMIC_1}");
    ctl.ok(&Vec::from_iter(create.split(' '))).expect("created");
    heard("0 of 1 replicas serve");
    ctl.ok(&["service", "rm", "--detach", "web"]).expect("it begins");
    let text = heard("is being removed");
    assert!(!text.contains("is back"), "{text}");

    // One that was well is nobody's business while it takes the time that it has declared.
    let create =
        format!("service create --name well --env MIMIC_IGNORE_TERM=1 --stop-grace-period 10m {MIMIC_1}");
    ctl.ok(&Vec::from_iter(create.split(' '))).expect("created");
    ctl.ok(&["service", "rm", "--detach", "well"]).expect("it begins");
    ctl.ok(&["service", "create", "--name", "later", "--detach", MIMIC_FAILING]).expect("created");
    heard("later: ");
    assert!(pager.posted().iter().all(|(_, it)| !it.to_string().contains("well: is being removed")));
}

#[test]
fn people_hear_of_each_cause_once_and_of_its_end_whoever_leads() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let (ctl, chat) = (cluster.ctl(), Issuer::start().expect("a receiver"));
    let file = |name: &str, text: &str| {
        let path = cluster.dir().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    let (ca, hook) =
        (file("ca.pem", chat.authority()), file("hook", &format!("{}/hooks/s3cret", chat.url())));
    let early = ctl.say(&["alert", "set", "it", "--chat", "chat-hook"]);
    assert!(early.code == 0 && early.err.contains("secret create chat-hook"), "{early:?}");
    ctl.ok(&["secret", "create", "chat-hook", &hook]).expect("a secret");
    ctl.ok(&["alert", "set", "it", "--chat", "chat-hook", "--ca", &ca, "--after", "1s"]).expect("declared");
    let shown =
        ctl.ok(&["alert", "ls"]).expect("a list") + &ctl.ok(&["get", "alerts", "-o", "yaml"]).expect("all");
    assert!(shown.contains("chat-hook") && !shown.contains("s3cret"), "{shown}");
    let texts = || {
        let text = |(_, message): &(String, Value)| message["text"].as_str().unwrap_or_default().to_owned();
        chat.posted().iter().map(text).collect::<Vec<_>>()
    };
    ctl.ok(&["alert", "test", "it"]).expect("taken");
    assert!(texts().concat().contains("This is a test"), "{:?}", texts());
    let recorded = || {
        let records = ctl.json(&["audit", "ls", "--object", "alert/it"]).ok()?;
        records.as_array()?.iter().find(|record| record["verb"] == "test").cloned()
    };
    let record = cluster.ask("a record of the test", PATIENCE, recorded).expect("it is on record");
    assert!(record["who"].as_str().is_some_and(|who| who.starts_with("operator ")), "{record}");

    let create = |name: &str| {
        let words = ["service", "create", "--name", name, "--detach", "registry.example/web:1"];
        ctl.ok(&words).expect("a service that waits for a node");
    };
    let heard = |what: &str| {
        let heard = || texts().into_iter().find(|text| text.contains(what));
        cluster.ask(what, PATIENCE, heard).expect("it is told")
    };
    let silence = "kind: silence\nname: disks\nabout: [mx-*]\nuntil: 2100-01-01T20:00:00Z\n";
    ctl.ok(&["apply", "-f", &file("silence.yaml", silence)]).expect("a silence");
    let shown = ctl.ok(&["get", "silences", "-o", "yaml"]).expect("all");
    assert!(shown.contains("2100-01-01T20:00:00Z"), "{shown}");
    create("mx-cache");
    create("web");
    let text = heard("web: 0 of 1 replicas serve");
    assert!(!texts().concat().contains("mx-cache"), "{:?}", texts());
    assert!(text.contains("release 1 by operator ") && text.contains("orchctl why web"), "{text}");
    assert!(text.starts_with("```\n") && text.ends_with("\n```"), "a chat renders no markup in it: {text}");
    let noted = || ctl.json(&["alert", "ls"]).ok().filter(|views| views[0]["told"][0]["name"] == "web");
    cluster.ask("the managers to remember that", PATIENCE, noted).expect("noted");

    ctl.ok(&["delete", "silence", "disks"]).expect("ended");
    heard("mx-cache: 0 of 1 replicas serve");

    chat.stop();
    let leader = cluster.leader().expect("a leader");
    cluster.manager(leader).kill().expect("killed");
    create("db");
    let missed = || {
        let status = ctl.json(&["status"]).ok()?["waiting"].to_string();
        Some(status).filter(|waiting| waiting.contains("alert it"))
    };
    let why = cluster.ask("somebody to miss the receiver", PATIENCE, missed).expect("missed");
    assert!(why.contains("cannot be delivered: it cannot be reached") && !why.contains("s3cret"), "{why}");
    chat.resume().expect("it listens again");
    heard("db: 0 of 1 replicas serve");
    ctl.ok(&["service", "rm", "web"]).expect("removed");
    heard("web was removed, after ");
    let told = |what: &str| texts().iter().filter(|text| text.contains(what)).count();
    assert_eq!([told("web: 0 of 1"), told("db: 0 of 1")], [1, 1], "{:#?}", texts());

    // A test shows that it is back, and it hears the end of what it has missed.
    chat.stop();
    create("short");
    cluster.ask("somebody to miss the receiver again", PATIENCE, missed).expect("missed");
    ctl.ok(&["service", "rm", "short"]).expect("removed");
    chat.resume().expect("it listens again");
    ctl.ok(&["alert", "test", "it"]).expect("taken");
    assert_eq!(missed(), None);
    heard("short was removed, after ");
}

#[test]
fn a_receiver_that_hangs_holds_no_other_up() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let (ctl, (taken, mails)) = (cluster.ctl(), mpsc::channel());
    let [silent, relay] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    for (name, server) in [("first", &silent), ("second", &relay)] {
        let url = format!("smtp+insecure://{}", server.local_addr().expect("bound"));
        let mail = ["--mail", &url, "--from", "orch@site.example", "--to", "it@site.example"];
        ctl.ok(&[&["alert", "set", name, "--about", name, "--after", "1s"], &mail[..]].concat())
            .expect("declared");
    }
    std::thread::spawn(move || greylisting_relay(&relay, 0, &taken));
    let create = |name| ctl.ok(&["service", "create", "--name", name, "--detach", "registry.example/web:1"]);
    create("first").expect("a service that waits for a node");
    let _unanswered = silent.accept().expect("the manager connects");
    create("second").expect("another");
    mails.recv_timeout(PATIENCE).expect("a mail");
    assert_eq!(
        ctl.json(&["alert", "ls"]).expect("a list")[0]["problem"],
        "",
        "the first is still waited for"
    );
}

/// A mail server that puts `full@` off always, and `grey@` until it has taken so many mails. Tells
/// the recipients and the subject of each mail that it takes.
fn greylisting_relay(
    listener: &TcpListener,
    mut until: u32,
    taken: &mpsc::Sender<String>,
) -> std::io::Result<()> {
    for stream in listener.incoming() {
        let (mut stream, mut to, mut is_data) = (stream?, String::new(), false);
        stream.write_all(b"220 relay\r\n")?;
        for line in BufReader::new(stream.try_clone()?).lines() {
            let line = line?;
            let answer = match (&*line, line.strip_prefix("RCPT TO:")) {
                (".", _) if taken.send(std::mem::take(&mut to)).is_err() => return Ok(()),
                (".", _) => {
                    until = until.saturating_sub(1);
                    "250 taken"
                }
                _ if is_data => {
                    to.extend(line.strip_prefix("Subject: [Orch]").and_then(|it| it.split(':').next()));
                    continue;
                }
                (_, Some(one)) if one.contains("grey@") && until > 0 => "450 greylisted",
                (_, Some(one)) if one.contains("full@") => "452 mailbox full",
                (_, Some(one)) => {
                    to.push_str(one);
                    "250 well"
                }
                ("DATA", _) => "354 go on",
                _ => "250 well",
            };
            is_data = answer.starts_with("354");
            stream.write_all(format!("{answer}\r\n").as_bytes())?;
        }
    }
    Ok(())
}

#[test]
fn recipient_that_is_greylisted_gets_its_mails_later_in_their_order_and_the_others_once() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let (ctl, (taken, mails)) = (cluster.ctl(), mpsc::channel());
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("smtp+insecure://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || greylisting_relay(&listener, 2, &taken));
    let who = ["--from=orch@x.example", "--to=grey@x.example", "--to=it@x.example", "--to=full@x.example"];
    ctl.ok(&[&["alert", "set", "it", "--mail", &url, "--after", "1s"], &who[..]].concat()).expect("declared");
    let next = || mails.recv_timeout(PATIENCE).expect("a mail");
    for name in ["web", "db"] {
        ctl.ok(&["service", "create", "--name", name, "--detach", MIMIC_1]).expect("it waits for a node");
        assert_eq!(next(), format!("<it@x.example> {name}"));
    }
    assert_eq!([next(), next()], ["<grey@x.example> web", "<grey@x.example> db"]);
    assert!(!ctl.ok(&["status"]).expect("a status").contains("alert it"));
}

#[test]
fn relay_with_an_unknown_certificate_gets_mail_only_if_declared_insecure() -> anyhow::Result<()> {
    let made = rcgen::generate_simple_self_signed(vec!["another-name".to_owned()])?;
    let key = rustls_pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let tls = rustls::ServerConfig::builder_with_provider(https::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())?;
    let (listener, (told, heard)) = (TcpListener::bind("127.0.0.1:0")?, mpsc::channel());
    let url = format!("smtp://{}", listener.local_addr()?);
    // Tells the first line that it gets by TLS, if any, and hangs up.
    let converse = move |mut plain: std::net::TcpStream| {
        for answer in ["220 relay\r\n", "250-relay\r\n250 STARTTLS\r\n"] {
            plain.write_all(answer.as_bytes())?;
            BufReader::new(&plain).read_line(&mut String::new())?;
        }
        plain.write_all(b"220 go on\r\n")?;
        let secured = rustls::StreamOwned::new(rustls::ServerConnection::new(tls.clone().into())?, plain);
        anyhow::Ok(told.send(BufReader::new(secured).lines().next().and_then(Result::ok))?)
    };
    std::thread::spawn(move || listener.incoming().flatten().try_for_each(converse));
    let cluster = Cluster::start(Plan::loopback(1))?;
    let (ctl, password) = (cluster.ctl(), cluster.dir().join("password"));
    std::fs::write(&password, "harmless")?;
    ctl.ok(&["secret", "create", "mail", &password.display().to_string()])?;
    let greeting = |url: &str, more: &[&str]| {
        let set =
            ["alert", "set", "it", "--mail", url, "--from", "orch@site.example", "--to", "it@site.example"];
        ctl.ok(&[&set, more].concat())?;
        ctl.say(&["alert", "test", "it"]);
        anyhow::Ok(heard.recv_timeout(PATIENCE)?)
    };
    assert_eq!(greeting(&url, &[])?, None);
    let line = greeting(&url.replace("smtp:", "smtp+insecure:"), &[])?.unwrap_or_default();
    assert!(line.starts_with("EHLO ") && line.contains('.') && !line.contains('['), "{line}");
    assert_eq!(greeting(&url, &["--secret", "mail"])?, None);
    Ok(())
}

/// An alert with a webhook that is told after a second.
fn pager(cluster: &Cluster) -> Issuer {
    let pager = Issuer::start().expect("a receiver");
    let (ca, url) = (cluster.dir().join("ca.pem"), format!("{}/hooks/it", pager.url()));
    std::fs::write(&ca, pager.authority()).expect("written");
    let set = ["alert", "set", "it", "--webhook", &url, "--ca", ca.to_str().expect("text"), "--after", "1s"];
    cluster.ctl().ok(&set).expect("declared");
    pager
}

#[test]
fn somebody_hears_that_no_manager_leads_and_that_one_does_again() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let (pager, leader) = (pager(&cluster), cluster.leader().expect("a leader"));
    let others = [1, 2].map(|offset| cluster.manager((leader + offset) % 3));
    let heard = |list: &str| {
        let is_it = |(_, message): &(_, Value)| message[list][0]["kind"] == "leader";
        pager.posted().iter().any(is_it).then_some(())
    };
    others.iter().for_each(|manager| manager.kill().expect("killed"));
    cluster.ask("the alert", PATIENCE, || heard("new")).expect("the last manager sends it");
    others.iter().for_each(|manager| manager.start().expect("started"));
    cluster.ask("its end", PATIENCE, || heard("over")).expect("it is sent");
}

#[test]
fn a_first_start_within_its_declared_time_sends_no_alert() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (pager, ctl) = (pager(&cluster), cluster.ctl());
    let never = "tcp:9,interval=200ms";
    ctl.ok(&["service", "create", "--name", "jvm", "--detach", "--probe-startup", never, MIMIC_1])
        .expect("created");
    let starts = || Some(ctl.say(&["why", "jvm"]).out).filter(|why| why.contains("has not started yet"));
    cluster.ask("its probe to fail", PATIENCE, starts).expect("it does");
    assert_eq!(ctl.say(&["check", "jvm"]).code, 2, "it does not serve");
    ctl.ok(&["service", "create", "--name", "later", "--detach", MIMIC_FAILING]).expect("created");
    let names = |name: &str| pager.posted().iter().any(|(_, message)| message.to_string().contains(name));
    cluster.ask("the alert of the other one", PATIENCE, || names("later: ").then_some(())).expect("sent");
    assert!(!names("jvm: "));
}
