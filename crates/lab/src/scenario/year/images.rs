//! Large images: over a slow line, and on a small disk.

use std::fs::{self, File};
use std::io::Read as _;

use anyhow::Result;
use serde_json::json;
use tests::command::run;
use tests::image::{self, MIMIC_1};
use tests::registry::{Plan, Registry};

use super::super::events::{Figure, timed};
use super::Stage;

/// Bytes of the disk of the first workstation's engine.
pub const SMALL_DISK: u64 = 1_400_000_000;
/// Releases that have more bytes than that together.
const RELEASES: u64 = 20;
const RELEASE: u64 = 75_000_000;
const LARGE: u64 = 500_000_000;

/// All ten nodes are one site, and the registry is outside.
pub fn thin_line(stage: &Stage) -> Result<Vec<Figure>> {
    let registry = Registry::start(stage.site.lab(), &Plan::default())?;
    let image = publish(stage, &registry, "mx/large:1", LARGE)?;
    let nodes: Vec<_> = stage.nodes().iter().chain(stage.workstations()).collect();
    for host in &nodes {
        stage.ok(&format!("node update --label-add image-site=mx {}", host.name()))?;
    }
    // What comes from the switch itself: the registry's answers, and the clients' requests with them.
    let tc = |line: &str| run(stage.site.lab().switch().command("tc").args(line.split(' ')));
    tc("qdisc add dev br0 root tbf rate 10mbit burst 64k latency 500ms")?;
    let took =
        timed(|| stage.ok(&format!("service create --name large --mode global --timeout 30m {image}")))?;
    tc("qdisc del dev br0 root")?;
    stage.ok("service rm large")?;
    let downloads = registry.sent("/blobs/") as f64 / LARGE as f64;
    Ok(vec![
        Figure::new(&format!("500 MB run on {} nodes after", nodes.len()), took),
        Figure::judged(format!("{downloads:.2} downloads (at most 1.1)"), downloads <= 1.1),
    ])
}

/// Every release arrives, the way back needs no registry, and what somebody else loaded stays.
pub fn full_disk(stage: &Stage) -> Result<Vec<Figure>> {
    let (registry, host) = (Registry::start(stage.site.lab(), &Plan::default())?, &stage.workstations()[0]);
    let first = publish(stage, &registry, "mx/tool:0", RELEASE)?;
    let flags = "--update-monitor 100ms --update-order stop-first";
    stage.ok(&format!(
        "service create --name tool --constraint node.hostname=={} {flags} {first}",
        host.name()
    ))?;
    for release in 1..RELEASES {
        let image = publish(stage, &registry, &format!("mx/tool:{release}"), RELEASE)?;
        stage.ok(&format!("deploy tool --image {image}"))?;
    }
    registry.stop()?;
    stage.ok("service rollback tool")?;
    host.engine().inspect(MIMIC_1, "{{.Id}}")?;
    let kept = host.engine().lines(&["images", "--quiet", &registry.image("mx/tool")])?.len() as u64;
    Ok(vec![Figure::judged(format!("images of {kept} of {RELEASES} releases are kept"), kept < RELEASES)])
}

/// Puts the test server with so many random bytes into a registry; the image's whole name.
fn publish(stage: &Stage, registry: &Registry, name: &str, bytes: u64) -> Result<String> {
    let work = stage.site.lab().dir().join("image");
    let (root, archive) = (work.join("root"), work.join("image.tar"));
    fs::create_dir_all(&root)?;
    fs::copy(image::mimic_binary()?, root.join("mimic"))?;
    std::io::copy(&mut File::open("/dev/urandom")?.take(bytes), &mut File::create(root.join("bytes"))?)?;
    let engine = stage.nodes()[0].engine();
    let config: serde_json::Value = serde_json::from_str(&engine.inspect(MIMIC_1, "{{json .Config}}")?)?;
    image::archive_of(&work, &[json!({ "name": name, "config": config })], &archive)?;
    engine.load(&archive)?;
    registry.push(engine, name, name)?;
    engine.docker(&["rmi", name])?;
    fs::remove_dir_all(work)?;
    Ok(registry.image(name))
}
