//! `scenario stacks`: ten applications from their Compose files, in the shapes that sites have. Each is deployed, changed, broken by a
//! release, taken back and removed.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Plan};
use tests::image::{MIMIC_1, MIMIC_2, MIMIC_FAILING};
use tests::wait;

use super::events::{Choice, Cost, Event, Figure, play};
use super::java::image;
use crate::raw_engine::Raw;

const NODES: usize = 2;
/// What a stack may take more than the engine itself for the same containers, one after the other.
const OVERHEAD: f64 = 1.2;
/// For a whole stack to be as it was.
const RECOVERY: Duration = Duration::from_secs(120);
/// Each stack publishes another port.
const FIRST_PORT: u16 = 8100;

/// Options of `scenario stacks`.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    choice: Choice,
}

/// Images of a stack's releases.
struct Releases {
    first: &'static str,
    second: &'static str,
    /// What the third release has for `IMAGE` and for `OTHER`: one of them does not work.
    broken: (&'static str, &'static str),
}

const MIMICS: Releases = Releases { first: MIMIC_1, second: MIMIC_2, broken: (MIMIC_2, MIMIC_FAILING) };
const JAVA: Releases = Releases {
    first: "registry.example/ispyb:8.1",
    second: "registry.example/ispyb:8.2",
    broken: ("registry.example/ispyb:8.3", ""),
};

/// One whose stacks live without the images of a Java application.
const fn event(name: &'static str, act: fn(&Stage) -> Result<Vec<Figure>>) -> Event<Stage> {
    Event { name, short: false, lost: None, act }
}

const EVENTS: [Event<Stage>; 10] = [
    Event {
        short: true,
        ..event("archive", |stage| stage.live("archive", include_str!("archive.yaml"), &MIMICS))
    },
    event("proxy", |stage| stage.live("proxy", include_str!("proxy.yaml"), &MIMICS)),
    event("wiki", |stage| stage.live("wiki", include_str!("wiki.yaml"), &MIMICS)),
    event("monitoring", |stage| stage.live("monitoring", include_str!("monitoring.yaml"), &MIMICS)),
    event("queue", |stage| stage.live("queue", include_str!("queue.yaml"), &MIMICS)),
    event("lims", |stage| stage.live("lims", include_str!("lims.yaml"), &MIMICS)),
    event("gateway", |stage| {
        // What has power over a node needs an administrator's word first.
        let grants = ["--grant-network-host", "--grant-cap", "NET_RAW"];
        let policy = ["policy", "set", "grants-gateway", "--service", "gateway_gateway"];
        stage.cluster.ctl().ok(&[&policy[..], &grants].concat())?;
        stage.live("gateway", include_str!("gateway.yaml"), &MIMICS)
    }),
    event("notebooks", |stage| stage.live("notebooks", include_str!("notebooks.yaml"), &MIMICS)),
    event("uploads", |stage| stage.live("uploads", include_str!("uploads.yaml"), &MIMICS)),
    event("ispyb", |stage| {
        stage.cluster.load(&image::archive()?)?;
        stage.live("ispyb", include_str!("ispyb.yaml"), &JAVA)
    }),
];

struct Stage {
    cluster: Cluster,
}

/// Has every stack live its life and prints how long its steps took.
///
/// # Errors
/// It cannot be set up, or a step does not end as it should.
pub fn run(options: &Options) -> Result<ExitCode> {
    let cluster = Cluster::start(Plan { release: !options.choice.debug, ..Plan::lab(1, NODES) })?;
    cluster.load_mimic()?;
    let stage = Stage { cluster };
    let missed = play(&EVENTS, &options.choice, |event| {
        let figures = (event.act)(&stage).with_context(|| stage.cluster.ctl().say(&["ps"]).all())?;
        Ok(Cost { sent: String::new(), lost: Vec::new(), count: 0, figures })
    })?;
    println!("{missed} marks missed");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Stage {
    fn live(&self, name: &str, file: &str, releases: &Releases) -> Result<Vec<Figure>> {
        let path = self.cluster.dir().join(format!("{name}.yaml"));
        std::fs::write(&path, file)?;
        let port = EVENTS.iter().position(|event| event.name == name).context("a stack")?;
        let port = FIRST_PORT + u16::try_from(port)?;
        let stack = Stack { stage: self, name, file: path, port };

        let (said, up) = stack.deploy((releases.first, MIMIC_1))?;
        ensure!(said.code == 0, "{}", said.all());
        let containers = stack.containers()?;
        let floor = self.floor(containers)?;
        let up_figure = Figure::new(&format!("{containers} containers up after"), up);
        // The others wait for one another, for jobs or for a JVM, which no engine does.
        let is_large = containers >= 12;
        let up_figure = if is_large { up_figure.within(floor.mul_f64(OVERHEAD)) } else { up_figure };

        ensure!(stack.diff((releases.first, MIMIC_1))?.code == 0, "something differs already");
        ensure!(stack.diff((releases.second, MIMIC_1))?.code == 1, "a new release does not differ");
        let (said, changed) = stack.deploy((releases.second, MIMIC_1))?;
        ensure!(said.code == 0, "{}", said.all());

        let said = self.cluster.ctl().say(&["stack", "rollback", name]);
        ensure!(said.code == 0, "{}", said.all());
        let before = stack.export()?;
        ensure!(stack.diff((releases.first, MIMIC_1))?.code == 0, "it went back to something else");

        let (said, back) = stack.deploy(releases.broken)?;
        ensure!(said.code == 3, "a release that does not work ended with {}: {}", said.code, said.all());
        ensure!(stack.export()? == before, "it is not as before: {}", said.all());

        // The same, and its client does not wait for it.
        let said = stack.say_with("deploy", releases.broken, &["--detach"])?;
        ensure!(said.code == 0, "{}", said.all());
        let is_back = || stack.export().is_ok_and(|now| now == before);
        wait::until_true("the managers to take it back", RECOVERY, is_back)?;

        let began = Instant::now();
        let said = self.cluster.ctl().say(&["stack", "rm", name]);
        ensure!(said.code == 0, "{}", said.all());
        wait::until_true("its containers to be gone", RECOVERY, || {
            stack.containers().is_ok_and(|count| count == 0)
        })?;
        Ok(vec![
            up_figure,
            Figure::new("the engine's own", floor),
            Figure::new("changed in", changed),
            Figure::new("broken and back in", back),
            Figure::new("removed in", began.elapsed()),
        ])
    }

    /// How long one engine takes to create and start so many containers.
    fn floor(&self, containers: usize) -> Result<Duration> {
        let engine = Raw::of(self.cluster.node(0).engine());
        let names: Vec<String> = (0..containers).map(|number| format!("floor-{number}")).collect();
        let took = names.iter().map(|name| engine.create_and_start(name)).sum::<Result<Duration>>();
        names.iter().try_for_each(|name| engine.remove(name))?;
        took
    }
}

struct Stack<'s> {
    stage: &'s Stage,
    name: &'s str,
    file: PathBuf,
    port: u16,
}

impl Stack<'_> {
    /// Runs a command on the files with these values of `IMAGE` and `OTHER`.
    fn say_with(&self, command: &str, images: (&str, &str), more: &[&str]) -> Result<Said> {
        let variables = self.file.with_extension("env");
        let (image, other) = images;
        let text =
            format!("IMAGE={image}\nOTHER={other}\nPORT={}\nPASSWORD=a secret of the site\n", self.port);
        std::fs::write(&variables, text)?;
        let (file, variables) = (self.file.display().to_string(), variables.display().to_string());
        let mut args = vec!["stack", command, "-c", &file, "--env-file", &variables, self.name];
        args.extend(more);
        Ok(self.stage.cluster.ctl().say(&args))
    }

    fn diff(&self, images: (&str, &str)) -> Result<Said> {
        self.say_with("diff", images, &["--exit-code"])
    }

    fn deploy(&self, images: (&str, &str)) -> Result<(Said, Duration)> {
        let began = Instant::now();
        Ok((self.say_with("deploy", images, &[])?, began.elapsed()))
    }

    /// What is declared, as the cluster has it.
    fn export(&self) -> Result<String> {
        self.stage.cluster.ctl().ok(&["stack", "export", self.name])
    }

    /// How many containers of it run.
    fn containers(&self) -> Result<usize> {
        let filter = format!("name={}_", self.name);
        let nodes = self.stage.cluster.nodes().iter();
        let counts = nodes.map(|node| Ok(node.engine().lines(&["ps", "-q", "--filter", &filter])?.len()));
        counts.sum()
    }
}
