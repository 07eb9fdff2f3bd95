//! Commands in tasks: as if they ran here, whichever manager is asked, and nothing is left of them.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use tests::cluster::{Cluster, Plan};
use tests::require::{LAB, can_run};
use tests::shell::{SHELL, shell_archive};

use super::{PATIENCE, Site};

/// The exit codes of refusals.
const DENIED: i32 = 4;
const CONFLICT: i32 = 5;
const FROZEN: i32 = 6;
/// The exit code when the time is over.
const DEADLINE: i32 = 7;
/// More than all queues on the way hold.
const MUCH: usize = 48 << 20;

impl Site {
    /// A service `box` with a shell, of so many replicas.
    pub(super) fn with_shell(test: &str, managers: usize, replicas: usize) -> Option<Site> {
        if !can_run(&format!("nodes: {test}"), &LAB) {
            return None;
        }
        let cluster = Cluster::start(Plan::lab(managers, 1)).expect("managers and a node");
        cluster.load(&shell_archive().expect("an image with a shell")).expect("loaded");
        let site = Site { cluster };
        site.create("box", replicas, &[SHELL]);
        Some(site)
    }

    /// How many processes of the first replica have a word in their command line; `None` while nobody can look.
    fn processes(&self, word: &str) -> Option<usize> {
        let said = self.cluster.ctl().say(&["exec", "box.1", "--", "ps", "-o", "args"]);
        (said.code == 0).then(|| said.out.lines().filter(|line| line.contains(word)).count())
    }

    fn is_gone(&self, word: &str) {
        let gone = || (self.processes(word)? == 0).then_some(());
        self.cluster.ask(&format!("the end of {word}"), PATIENCE, gone).expect("nothing is left");
    }

    /// A command that runs, once it has said `ready`.
    fn begin(&self, mut command: Command) -> (Child, BufReader<std::process::ChildStdout>) {
        let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = pipes.spawn().expect("it starts");
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        let mut line = String::new();
        output.read_line(&mut line).expect("text");
        assert_eq!(line.trim_end(), "ready", "{}", self.cluster.last_words());
        (child, output)
    }

    /// `orchctl` in a terminal of this size.
    fn in_terminal(&self, (columns, rows): (u16, u16), args: &[&str]) -> Command {
        let inner = self.cluster.ctl().command(args);
        let quoted =
            |word: &std::ffi::OsStr| format!("'{}'", word.to_str().expect("text").replace('\'', r"'\''"));
        let words: Vec<String> =
            std::iter::once(inner.get_program()).chain(inner.get_args()).map(quoted).collect();
        let line = format!("stty cols {columns} rows {rows}; exec {}", words.join(" "));
        let mut command = Command::new("script");
        command
            .args(["--quiet", "--return", "--flush", "--command", &line, "/dev/null"])
            .env("TERM", "orch-test");
        for (name, value) in inner.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

#[test]
fn a_command_runs_as_if_it_ran_here_whichever_manager_is_asked() {
    let Some(site) = Site::with_shell("commands in tasks", 3, 2) else { return };
    let ctl = site.cluster.ctl();
    for manager in 0..3 {
        let args = ["exec", "box.1", "--", "sh", "-c", "echo out; echo err >&2; exit 3"];
        let said = site.cluster.manager_says(manager, &args);
        assert_eq!((said.code, &*said.out, &*said.err), (3, "out", "err"), "manager {manager}: {said:?}");
    }
    assert_eq!(ctl.say_to(&["exec", "-i", "box.1", "--", "sort"], "b\na\n").out, "a\nb");
    assert_eq!(ctl.say_to(&["exec", "box.1", "--", "cat"], "not sent").out, "");
    let looks = ["sh", "-c", "id -u; pwd; echo $COLOUR"];
    let flags = ["exec", "--user", "ann", "--workdir", "/tmp", "--env", "COLOUR=red", "box.2", "--"];
    assert_eq!(site.ok(&[&flags[..], &looks[..]].concat()), "1001\n/tmp\nred");

    let chosen = ctl.say(&["exec", "box", "true"]);
    assert!(chosen.code == 0 && chosen.err.contains("(box.1 on "), "{chosen:?}");
    let missing = ctl.say(&["exec", "box.1", "--", "nothing-of-this-name"]);
    assert!([126, 127].contains(&missing.code), "{missing:?}");

    // Both ways at once, more than fits on the way.
    let mut through = ctl.command(&["exec", "-i", "box.1", "--", "cat"]);
    let mut child = through.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut stdin = child.stdin.take().expect("piped");
    let sent = std::thread::spawn(move || {
        let block: Vec<u8> = (0..=u8::MAX).cycle().take(1 << 20).collect();
        (0..MUCH >> 20).for_each(|_| stdin.write_all(&block).expect("it is read"));
    });
    let mut back = Vec::with_capacity(MUCH);
    child.stdout.take().expect("piped").read_to_end(&mut back).expect("all of it");
    sent.join().expect("all was sent");
    assert!(child.wait().expect("it ended").success());
    assert!(back.len() == MUCH && back.iter().zip((0..=u8::MAX).cycle()).all(|(is, was)| *is == was));

    let recorded = site.cluster.ask("the record of a command's end", PATIENCE, || {
        let all = site.ok(&["audit", "ls", "--limit", "0"]);
        let ends =
            |line: &&str| line.contains("end exec") && line.contains("box.1") && line.contains("exit code 3");
        (all.lines().filter(ends).count() == 3).then_some(all)
    });
    let recorded = recorded.expect("three ends");
    assert!(recorded.contains("echo out; echo err >&2; exit 3"), "{recorded}");
}

#[test]
fn nothing_is_left_of_a_command_whose_client_has_gone() {
    let Some(site) = Site::with_shell("the end of commands", 1, 1) else { return };
    let script = "trap '' HUP; echo ready; sleep 98765 | cat";
    let (mut child, _output) =
        site.begin(site.cluster.ctl().command(&["exec", "box.1", "--", "sh", "-c", script]));
    let both = || (site.processes("sleep 98765")? == 2).then_some(());
    site.cluster.ask("the shell and what it began", PATIENCE, both).expect("two processes");
    child.kill().expect("killed");
    child.wait().expect("it ended");
    site.is_gone("98765");

    // At the moment in which it begins.
    let mut command = site.cluster.ctl().command(&["exec", "box", "--", "sleep", "98764"]);
    let mut child = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let mut line = String::new();
    BufReader::new(child.stderr.take().expect("piped")).read_line(&mut line).expect("text");
    child.kill().expect("killed");
    child.wait().expect("it ended");

    // What it began goes with it, unless it has a session of its own.
    let daemon = "setsid sh -c 'echo > /tmp/own; exec sleep 98767' & until [ -e /tmp/own ]; do :; done";
    site.ok(&["exec", "box.1", "--", "sh", "-c", &format!("sleep 98766 & {daemon}")]);
    site.is_gone("98766");
    assert_eq!(site.processes("98767"), Some(1));

    // The node counts from its own beginning. If that is late, `orchctl` gives up before it.
    let ended_by_node = || {
        let over = site.cluster.ctl().say(&["--timeout", "2s", "exec", "box.1", "--", "sleep", "98768"]);
        (over.code != DEADLINE || over.err.contains("2 s")).then_some(over)
    };
    let over = site.cluster.ask("the node to end it in time", PATIENCE, ended_by_node).expect("it does");
    assert!(over.code != 0 && over.err.contains("2 s"), "{over:?}");
    site.is_gone("98768");

    let (mut child, _output) = site.begin(site.cluster.ctl().command(&[
        "exec",
        "box.1",
        "--",
        "sh",
        "-c",
        "echo ready; sleep 98769",
    ]));
    site.node().agent().stop().expect("stopped");
    assert_ne!(child.wait().expect("it ended").code(), Some(0));
    site.node().agent().start().expect("started");
    site.is_gone("98769");
    site.is_gone("98764");
}

#[test]
fn no_output_is_cut_short_and_no_half_input_passes_for_all() {
    let Some(site) = Site::with_shell("whole input and output", 1, 1) else { return };
    let ctl = site.cluster.ctl();
    let file = |path| {
        Some(ctl.say(&["--timeout", "30s", "exec", "box.1", "--", "cat", path])).filter(|said| said.code == 0)
    };
    // It ends when all on the way is full, and nobody reads for longer than the engine waits.
    let script = "echo ready; setsid sh -c 'until [ -e /tmp/count ]; do sleep 1; done; sleep 3; \
        mv /tmp/count /tmp/written' >/dev/null 2>&1 & dd if=/dev/zero bs=4k & \
        count() { awk '/wchar/ { print $2 }' /proc/$!/io; }; \
        until [ \"$(count)\" = \"$last\" ]; do last=$(count); sleep 1; done; kill -9 $!; echo $last > /tmp/count";
    let (mut child, mut output) = site.begin(ctl.command(&["exec", "box.1", "--", "sh", "-c", script]));
    let written = site.cluster.ask("its end", PATIENCE, || file("/tmp/written")).expect("it has ended");
    let (written, mut read) = (written.out.parse::<usize>().expect("a count"), Vec::new());
    output.read_to_end(&mut read).expect("all of it");
    assert!(written > 0 && read.len() >= written, "{} of {written} bytes", read.len());
    assert!(child.wait().expect("it ended").success());

    let script = "cat | (trap '' HUP; echo ready; cat > /dev/null && echo 98763 > /tmp/whole)";
    let (mut child, _output) = site.begin(ctl.command(&["exec", "-i", "box.1", "--", "sh", "-c", script]));
    child.kill().expect("killed");
    child.wait().expect("it ended");
    site.is_gone("98763");
    assert!(file("/tmp/whole").is_none(), "it saw the end of its input");
    let directory = std::fs::File::open(site.cluster.dir()).expect("a directory");
    let unread =
        ctl.command(&["exec", "-i", "box.1", "--", "cat"]).stdin(directory).output().expect("it runs");
    assert!(String::from_utf8_lossy(&unread.stderr).contains("the input cannot be read"), "{unread:?}");
}

#[test]
fn a_terminal_has_its_size_and_its_keys_are_the_commands() {
    let Some(site) = Site::with_shell("terminals in tasks", 1, 1) else { return };
    let script = "trap 'echo heard; exit 9' INT; until [ \"$(stty size)\" = '33 101' ]; do :; done; echo $TERM; echo go; while :; do sleep 0.1; done";
    let args = ["exec", "-it", "box.1", "--", "sh", "-c", &format!("echo ready; {script}")];
    let (mut child, mut output) = site.begin(site.in_terminal((101, 33), &args));
    let mut said = String::new();
    while !said.contains("go") {
        assert!(output.read_line(&mut said).expect("text") > 0, "{said}");
    }
    assert!(said.contains("orch-test"), "{said}");
    let mut keys = child.stdin.take().expect("piped");
    keys.write_all(b"\x03").expect("typed");
    output.read_to_string(&mut said).expect("text");
    assert!(said.contains("heard"), "{said}");
    assert_eq!(child.wait().expect("it ended").code(), Some(9));

    // A shell, left as one leaves one that hangs.
    let mut shell = site.in_terminal((80, 24), &["exec", "box"]);
    let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    let mut keys = child.stdin.take().expect("piped");
    keys.write_all(b"sleep 98770\r~.").expect("typed");
    output.read_to_string(&mut said).expect("text");
    assert_eq!(child.wait().expect("it ended").code(), Some(130));
    site.is_gone("98770");

    let none = site.cluster.ctl().say(&["exec", "box"]);
    assert!(none.code == 2 && none.err.contains("no terminal"), "{none:?}");
}

#[test]
fn a_command_is_refused_where_it_cannot_run_or_must_not() {
    let Some(site) = Site::with_shell("refused commands", 1, 1) else { return };
    let ctl = site.cluster.ctl();
    site.declare("ill", &[SHELL, "sh", "-c", "exit 7"]);
    let said = site.cluster.ask("a task that does not run", PATIENCE, || {
        let said = ctl.say(&["exec", "ill.1", "--", "true"]);
        said.err.contains("code 7").then_some(said)
    });
    let said = said.expect("why it does not run");
    assert!(said.code == CONFLICT && said.err.contains("since"), "{said:?}");

    std::thread::scope(|scope| {
        let open = scope.spawn(|| ctl.say(&["exec", "box", "--", "sh", "-c", ": >/open; sleep 100"]));
        let has_begun = || ctl.ok(&["exec", "box", "--", "sh", "-c", "test -e /open"]).ok();
        site.cluster.ask("an open command", PATIENCE, has_begun).expect("it runs");
        site.ok(&["policy", "set", "no-shells", "--service", "box", "--forbid-exec"]);
        let ended = open.join().expect("it ends");
        assert!(ended.err.contains("--grant-exec"), "{ended:?}");
    });
    let forbidden = ctl.say(&["exec", "box", "--", "true"]);
    assert!(forbidden.code == DENIED && forbidden.err.contains("--grant-exec"), "{forbidden:?}");
    site.ok(&["policy", "rm", "no-shells"]);

    site.ok(&["freeze", "set", "beam", "--for", "1h", "--reason", "MX-2345"]);
    let frozen = ctl.say(&["exec", "box", "--", "true"]);
    assert!(frozen.code == FROZEN && frozen.err.contains("MX-2345"), "{frozen:?}");
    site.ok(&["exec", "--despite-freeze", "the beam is lost", "box", "--", "true"]);
}

#[test]
fn files_are_copied_both_ways_and_ports_are_reached() {
    let Some(site) = Site::with_shell("copies and ports", 1, 1) else { return };
    let here = tempfile::tempdir().expect("a directory");
    let path = |name: &str| here.path().join(name).to_str().expect("text").to_owned();
    std::fs::create_dir_all(path("conf/old")).expect("made");
    std::fs::write(path("conf/old/a"), "text").expect("written");
    std::os::unix::fs::symlink("old/a", path("conf/b")).expect("linked");
    site.ok(&["cp", &path("conf"), "box.1:/tmp"]);
    site.ok(&["cp", &path("conf/old/a"), "box.1:/tmp/named"]);
    let over_a_file = site.cluster.ctl().say(&["cp", &path("conf"), "box.1:/tmp/named"]);
    assert_ne!(over_a_file.code, 0, "a directory takes a file's place: {over_a_file:?}");
    let looks = "cat /tmp/conf/b /tmp/named; readlink /tmp/conf/b; stat -c %u /tmp/named";
    assert_eq!(site.ok(&["exec", "box.1", "--", "sh", "-c", looks]), "texttextold/a\n0");
    site.ok(&["cp", "box.1:/tmp/conf", &path("back")]);
    assert_eq!(std::fs::read_to_string(path("back/b")).expect("it is there"), "text");
    assert_eq!(std::fs::read_link(path("back/b")).expect("a link"), std::path::Path::new("old/a"));
    let hidden = site.cluster.ctl().say(&["cp", &path("conf"), "box.1:/dev/shm"]);
    assert!(hidden.code == 1 && hidden.err.contains("is a tmpfs"), "{hidden:?}");
    let missing = site.cluster.ctl().say(&["cp", "box.1:/nothing", &path("nothing")]);
    assert!(missing.code == 1 && missing.err.contains("nothing"), "{missing:?}");

    // Says what it hears when it has heard all of it, so that both directions have to end by themselves.
    let server = "echo ready; nc -ll -p 7000 -e sh -c 'sort; echo end'";
    let (mut serving, _output) =
        site.begin(site.cluster.ctl().command(&["exec", "box.1", "--", "sh", "-c", server]));
    let mut forward = site.cluster.ctl().command(&["port-forward", "box.1", "0:7000"]);
    let mut forwarding = forward.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut line = String::new();
    BufReader::new(forwarding.stdout.take().expect("piped")).read_line(&mut line).expect("text");
    let address = line.split(' ').next().expect("an address").parse().expect("an address");
    let ask = |text: &'static str| {
        let talk = move || {
            let mut socket = std::net::TcpStream::connect::<std::net::SocketAddr>(address)?;
            socket.write_all(text.as_bytes())?;
            socket.shutdown(std::net::Shutdown::Write)?;
            let mut heard = String::new();
            socket.read_to_string(&mut heard).map(|_| heard)
        };
        site.cluster.lab().switch().within(talk).expect("the switch")
    };
    // The server may not listen yet.
    let first =
        site.cluster.ask("the task's port", PATIENCE, || ask("b\na\n").ok().filter(|said| !said.is_empty()));
    assert_eq!(first.expect("an answer"), "a\nb\nend\n");
    let open = std::thread::scope(|scope| {
        let asked: Vec<_> = (0..8).map(|_| scope.spawn(|| ask("d\nc\n").expect("an answer"))).collect();
        asked.into_iter().map(|one| one.join().expect("no panic")).collect::<Vec<_>>()
    });
    assert!(open.iter().all(|said| said == "c\nd\nend\n"), "{open:?}");
    serving.kill().expect("killed");
    serving.wait().expect("it ended");

    // The port is one of that container; the logs are those of the replica.
    let mut logs = site.cluster.ctl().command(&["logs", "--follow", "--no-prefix", "box.1"]);
    site.ok(&["exec", "box.1", "--", "sh", "-c", "echo first >/proc/1/fd/1"]);
    let mut following = logs.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(following.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line == "first"));
    site.ok(&["service", "update", "--force", "--update-monitor", "0s", "box"]);
    let ended = site.cluster.ask("port-forward to end", PATIENCE, || forwarding.try_wait().expect("a child"));
    assert_eq!(ended.expect("in time").code(), Some(1));
    site.ok(&["exec", "box.1", "--", "sh", "-c", "echo second >/proc/1/fd/1"]);
    site.ok(&["service", "rm", "box"]);
    assert!(lines.any(|line| line == "second"));
    assert!(following.wait().expect("it ended").success());
}

#[test]
fn file_is_copied_from_the_container_that_ended_last() {
    let Some(site) = Site::with_shell("copies after an end", 1, 2) else { return };
    let here = tempfile::tempdir().expect("a directory");
    let dump = here.path().join("dump");
    let copy = |from: &str| site.cluster.ctl().say(&["cp", "--previous", from, dump.to_str().expect("text")]);
    let early = copy("box.2:/tmp/dump");
    assert!(early.code == CONFLICT && early.err.contains("no container that has ended"), "{early:?}");

    site.ok(&["exec", "box.2", "--", "sh", "-c", "echo heap >/tmp/dump"]);
    site.ok(&["exec", "box.2", "--", "sh", "-c", &format!("head -c {MUCH} /dev/zero >/tmp/large")]);
    let second = site.running("box").into_iter().find(|container| container.slot == "2").expect("it runs");
    site.node().engine().docker(&["kill", &second.id]).expect("killed");
    let is_new = || {
        (site.cluster.ctl().say(&["exec", "box.2", "--", "test", "!", "-e", "/tmp/dump"]).code == 0)
            .then_some(())
    };
    site.cluster.ask("the next container", PATIENCE, is_new).expect("it runs");
    let copied = copy("box:/tmp/dump");
    assert!(copied.code == 0 && copied.err.contains("box.2"), "{copied:?}");
    assert_eq!(std::fs::read_to_string(&dump).expect("it is there"), "heap\n");

    // A copy that takes long holds up no restart, and its container is removed afterwards.
    let mut slow = site.cluster.ctl().command(&["cp", "--previous", "box.2:/tmp/large", "-"]);
    let mut slow = slow.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut output = slow.stdout.take().expect("piped");
    output.read_exact(&mut [0; 512]).expect("it has begun");
    let of_slot = || site.running("box").into_iter().find(|container| container.slot == "2");
    let killed = of_slot().expect("it runs");
    site.node().engine().docker(&["kill", &killed.id]).expect("killed");
    site.cluster
        .ask("its successor", PATIENCE, || of_slot().filter(|it| it.id != killed.id))
        .expect("it runs");
    assert!(std::io::copy(&mut output, &mut std::io::sink()).expect("read") > MUCH as u64);
    assert!(slow.wait().expect("it ended").success());
    let is_gone = || site.node().engine().inspect(&second.id, "{{.Id}}").is_err().then_some(());
    site.cluster.ask("the removal of what was read", PATIENCE, is_gone).expect("it is gone");
}

#[test]
fn what_tasks_use_is_followed_over_a_restart_of_the_manager() {
    let Some(site) = Site::with_shell("stats over a restart", 1, 1) else { return };
    let mut command = site.cluster.ctl().command(&["stats", "--json"]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("box.1")));
    site.cluster.manager(0).kill().expect("killed");
    site.cluster.manager(0).start().expect("started");
    // More than were on their way.
    assert_eq!(lines.filter(|line| line.contains("box.1")).take(3).count(), 3);
    child.kill().expect("killed");
    child.wait().expect("it ended");
}

#[test]
fn what_tasks_use_is_told_by_their_nodes() {
    let Some(site) = Site::with_shell("what tasks use", 1, 2) else { return };
    let busy = ["exec", "box.1", "--", "sh", "-c", "echo ready; while :; do :; done"];
    let (mut child, _output) = site.begin(site.cluster.ctl().command(&busy));
    let all = site.cluster.ctl().json(&["stats", "--no-stream"]).expect("rows");
    let rows = all.as_array().expect("a list");
    let names: Vec<&str> = rows.iter().filter_map(|row| row["task"].as_str()).collect();
    assert_eq!(names, ["box.1", "box.2"]);
    let cpu = |row: usize| rows[row]["cpu_percent"].as_f64().expect("a number");
    assert!(cpu(0) > cpu(1) && rows[0]["memory"].as_u64() > Some(0), "{rows:?}");
    let one = site.cluster.ctl().json(&["stats", "--no-stream", "box.2"]).expect("rows");
    assert_eq!(one.as_array().map(Vec::len), Some(1));
    child.kill().expect("killed");
    child.wait().expect("it ended");
}

#[test]
fn a_command_that_loses_its_manager_says_so_in_plain_words() {
    let Some(site) = Site::with_shell("exec without manager", 1, 1) else { return };
    let mut command =
        site.cluster.ctl().command(&["exec", "box.1", "--", "sh", "-c", "echo ready; sleep 100"]);
    command.stderr(Stdio::piped());
    let (child, _output) = site.begin(command);
    site.cluster.manager(0).kill().expect("killed");
    let ended = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.code() == Some(1) && said.contains("broke: the manager stopped"), "{said}");
}
