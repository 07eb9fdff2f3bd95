//! Logs: of all replicas, with their names, and what can be said while a node is away.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use tests::shell::SHELL;

use super::{PATIENCE, Site};

#[test]
fn logs_come_from_every_replica_and_name_a_node_that_is_away() {
    let Some(site) = Site::with_web("logs", 2, &[]) else { return };
    for slot in ["web.1", "web.2"] {
        let says = |line: &str| line.contains(slot) && line.contains("starting");
        let said = || site.ok(&["logs", "web"]).lines().any(says).then_some(());
        site.cluster.ask(&format!("{slot} to say that it starts"), PATIENCE, said).expect("its first line");
    }
    let last = site.ok(&["logs", "--tail", "1", "--no-prefix", "web"]);
    assert_eq!(last.lines().count(), 2, "one line of each: {last}");

    site.node().agent().kill().expect("killed");
    site.cluster.wait_node(site.node().name(), "down", PATIENCE).expect("down");
    let away = site.cluster.ctl().say(&["logs", "web"]);
    assert!(away.all().contains(site.node().name()), "it names the node that is away: {away:?}");
}

#[test]
fn follower_of_a_silent_container_is_not_told_that_its_node_does_not_answer() {
    let Some(site) = Site::with_shell("logs of a silent container", 1, 1) else { return };
    site.ok(&["service", "create", "--name", "silent", "--quiet", SHELL, "sleep", "1000"]);
    // Longer than a node has to open a stream.
    let said = site.cluster.ctl().say(&["--timeout", "8s", "logs", "silent", "--follow"]);
    assert!(!said.all().contains("warning"), "{said:?}");
}

#[test]
fn logs_outlive_their_containers_and_nothing_is_missing_or_doubled() {
    let Some(site) = Site::with_shell("logs that outlive containers", 1, 1) else { return };
    let script = "echo \"$RELEASE: begins\"; echo \"$RELEASE: OutOfMemory\" >&2; exec sleep 1000";
    let flags = ["--name", "talk", "--env", "RELEASE=one", "--quiet", SHELL, "sh", "-c", script];
    site.ok(&[&["service", "create"], &flags[..]].concat());
    let search = |args: &[&str]| {
        let said = site.cluster.ctl().say(&[&["logs", "talk", "--no-prefix"], args].concat());
        // Lines of standard error come there.
        let all = said.all();
        let mut lines: Vec<String> = all.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
        lines.sort();
        lines
    };
    let found = |args: &[&str], lines: &[&str]| {
        let asked = || (search(args) == lines).then_some(());
        site.cluster.ask(&format!("{lines:?} of {args:?}"), PATIENCE, asked).unwrap_or_else(|error| {
            panic!("{error:#}: {:?}", search(args));
        });
    };
    let errors = ["--since", "1h", "--grep", "OutOf.emory"];
    found(&errors, &["one: OutOfMemory"]);

    // Neither a restart of the agent nor another release loses or doubles a line.
    site.node().agent().kill().expect("killed");
    site.node().agent().start().expect("started");
    site.cluster.wait_node(site.node().name(), "ready", PATIENCE).expect("ready");
    site.ok(&["service", "update", "talk", "--env-add", "RELEASE=two", "--quiet"]);
    found(&errors, &["one: OutOfMemory", "two: OutOfMemory"]);
    found(&["--since", "1h"], &["one: OutOfMemory", "one: begins", "two: OutOfMemory", "two: begins"]);
    found(&["--release", "2", "--grep", "begins"], &["two: begins"]);
    found(&["--until", "1h"], &[]);

    let follow = ["--timeout", "90s", "logs", "talk", "--no-prefix", "--grep", "begins", "--follow"];
    let mut following =
        site.cluster.ctl().command(&follow).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut followed = BufReader::new(following.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert_eq!(followed.by_ref().take(2).collect::<Vec<_>>(), ["one: begins", "two: begins"]);

    // Somebody removes the container by hand.
    let container = site.running("talk").remove(0);
    site.node().engine().docker(&["rm", "--force", &container.id]).expect("removed");
    found(&["--grep", "two: OutOf"], &["two: OutOfMemory", "two: OutOfMemory"]);
    assert_eq!(followed.next().as_deref(), Some("two: begins"), "of the next container");
    following.kill().and_then(|()| following.wait()).expect("killed");

    let wrong = site.cluster.ctl().say(&["logs", "talk", "--grep", "("]);
    assert!(wrong.code != 0 && wrong.all().contains("grep"), "{wrong:?}");
}

#[test]
fn lines_of_a_declared_file_are_found_over_its_rotation_and_after_its_container() {
    let Some(site) = Site::with_shell("log files", 1, 1) else { return };
    let script = "echo first > /tmp/server.log; while [ ! -e /tmp/go ]; do sleep 0.1; done; echo second >> /tmp/server.log; \
                  mv /tmp/server.log /tmp/server.log.1; echo third > /tmp/server.log; sleep 1000";
    let file = ["--log-file", "/tmp/server.log", "--mount", "type=volume,source=data,target=/data"];
    let more = ["--log-file", "/data/own.log", "--quiet", SHELL, "sh", "-c", script];
    site.ok(&[&["service", "create", "--name", "jboss"], &file[..], &more].concat());
    let search = || site.ok(&["logs", "jboss", "--no-prefix", "--since", "1h"]);
    let found = |lines: &str| {
        let asked = || (search() == lines).then_some(());
        let said = site.cluster.ask(&format!("{lines:?}"), PATIENCE, asked);
        said.unwrap_or_else(|error| panic!("{error:#}: {:?}\n{}", search(), site.cluster.last_words()));
    };
    found("first");
    site.ok(&["exec", "jboss", "--", "touch", "/tmp/go"]);
    found("first\nsecond\nthird");

    // What a container writes last counts most; a volume is read on by the next one.
    site.ok(&["exec", "jboss", "--", "sh", "-c", "echo last | tee -a /tmp/server.log >> /data/own.log"]);
    site.ok(&["service", "update", "jboss", "--args", "sleep 1000", "--quiet"]);
    site.ok(&["exec", "jboss", "--", "sh", "-c", "echo next >> /data/own.log"]);
    let named = || {
        let said = site.ok(&["logs", "jboss", "--since", "1h", "--grep", "last|next"]);
        let lines: Vec<&str> =
            said.lines().filter_map(|line| line.split_once('/')).map(|(_, line)| line).collect();
        let count = |name: &str, word: &str| {
            lines.iter().filter(|line| line.starts_with(name) && line.ends_with(word)).count()
        };
        [count("server.log", "last"), count("own.log", "last"), count("own.log", "next")]
    };
    let each_once = || (named() == [1, 1, 1]).then_some(());
    site.cluster
        .ask("each line once", PATIENCE, each_once)
        .unwrap_or_else(|e| panic!("{e:#}: {:?}", named()));
}

#[test]
fn a_declared_file_is_read_on_where_the_engine_keeps_no_output() {
    let Some(site) = Site::with_shell("no output", 1, 1) else { return };
    let flags = ["--log-driver", "none", "--log-file", "/tmp/server.log", "--quiet", SHELL, "sleep", "1000"];
    site.ok(&[&["service", "create", "--name", "jboss"], &flags[..]].concat());
    for line in ["first", "second"] {
        site.ok(&["exec", "jboss", "--", "sh", "-c", &format!("echo {line} >> /tmp/server.log")]);
        let is_kept = || site.ok(&["logs", "jboss", "--since", "1h"]).contains(line).then_some(());
        site.cluster.ask(line, PATIENCE, is_kept).expect("kept");
    }
}

#[test]
fn a_follower_that_is_behind_goes_on_with_the_next_container() {
    let Some(site) = Site::with_web("follower behind", 1, &[]) else { return };
    let follow = ["--timeout", "90s", "logs", "web", "--no-prefix", "--follow"];
    let mut following =
        site.cluster.ctl().command(&follow).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(following.stdout.take().expect("piped")).lines().map_while(Result::ok);
    lines.next().expect("its first line");

    // More than fits between the engine and the reader.
    let first = site.only("web");
    site.tell(&first, &format!("/log?lines=8000&text={}", "x".repeat(1000)));
    drop(site.get(&first, "/crash"));
    let second = site.wait_successor("web", &first);
    site.tell(&second, "/log?text=second");
    site.cluster.wait_one_per_slot("web", 1, PATIENCE).expect("running");

    let (mut of_first, is_second) = (0, |line: &String| line.ends_with("second 1"));
    let found = lines.by_ref().inspect(|line| of_first += usize::from(line.contains("xxx"))).find(is_second);
    assert_eq!((of_first, found.is_some()), (8000, true));

    // Nor does the service's end take what is still on its way.
    site.tell(&second, &format!("/log?lines=1000&text={}", "y".repeat(1000)));
    site.ok(&["service", "rm", "web"]);
    assert_eq!(lines.filter(|line| line.contains("yyy")).count(), 1000);
    assert!(following.wait().expect("it ends").success());
}

#[test]
fn a_search_says_that_lines_are_not_kept_yet() {
    let Some(site) = Site::with_web("kept logs behind", 1, &[]) else { return };
    let web = site.only("web");
    site.node().agent().kill().expect("killed");
    site.tell(&web, "/log?lines=200000");
    site.tell(&web, "/log?text=last");
    // A backlog that is younger is not told of.
    std::thread::sleep(super::CALM);
    site.node().agent().start().expect("started");
    let found = || {
        let said = site.cluster.ctl().say(&["logs", "web", "--grep", "line 1$|last 1"]);
        let is_whole = said.out.contains("last 1");
        let has_begun = said.out.contains("line 1");
        assert!(is_whole || !has_begun || said.err.contains("what web.1 wrote from 20"), "{said:?}");
        (is_whole && said.err.is_empty()).then_some(())
    };
    site.cluster.ask("all lines, and no warning", PATIENCE, found).expect("caught up");
}

#[test]
fn a_long_line_and_a_last_one_without_an_end_come_whole_also_from_a_terminal() {
    let Some(site) = Site::with_shell("long lines", 1, 1) else { return };
    let lines = format!("{}\nlast", "x".repeat(40_000));
    for (name, flags) in [("plain", &[][..]), ("terminal", &["--tty"])] {
        let script = "head -c 40000 /dev/zero | tr '\\0' x; echo; printf last";
        let ran = site.ok(&[&["run", "--name", name], flags, &[SHELL, "sh", "-c", script]].concat());
        assert!(ran == lines, "{name}: {}", ran.replace('x', ""));
        let stamped = site.ok(&["logs", name, "--no-prefix", "--timestamps"]);
        assert_eq!(stamped.matches("Z ").count(), 2, "{name}: {}", stamped.replace('x', ""));
        let kept = || (site.ok(&["logs", name, "--no-prefix", "--since", "1h"]) == lines).then_some(());
        site.cluster.ask("both lines to be kept", PATIENCE, kept).expect(name);
    }
}
