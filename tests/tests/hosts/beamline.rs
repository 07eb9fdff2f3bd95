//! What docs/beamline.md says, with the IOC and the clients of EPICS base.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests::cluster::{Cluster, PATIENCE, Plan};
use tests::command::{cached, run};
use tests::require::{LAB, Need, can_run};
use tests::{debian, image, wait};

use super::{ctl, inside, running};

const PAGE: &str = include_str!("../../../docs/beamline.md");
const EPICS: &str = "7.0.9.0";
const IMAGE: &str = "registry.example/epics:7";
const RECORD: &str = "record(ao, \"$(P):ENERGY\") { field(VAL, \"12.7\") field(PINI, \"YES\") }\n";

fn archive() -> Result<PathBuf> {
    Ok(cached("images", &format!("epics-{EPICS}"), build)?.join("image.tar"))
}

fn build(directory: &Path) -> Result<()> {
    let work = tempfile::tempdir_in(directory)?;
    let root = work.path().join("root");
    fs::create_dir_all(root.join("tmp"))?;
    debian::unpack("bookworm", &["coreutils"], &root)?;
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    create.args(["--relocate-prefix", "/opt/conda", "--prefix"]).arg(root.join("opt/conda"));
    run(create.arg(format!("epics-base={EPICS}")))?;
    fs::write(root.join("energy.db"), RECORD)?;
    fs::write(root.join("etc/passwd"), "root:x:0:0::/:/bin/sh\n")?;
    let path = format!("PATH=/opt/conda/epics/bin/linux-{}:/usr/bin:/bin", std::env::consts::ARCH);
    let config = json!({ "Env": [path], "Cmd": ["sleep", "infinity"] });
    image::archive_of(
        work.path(),
        &[json!({ "name": IMAGE, "config": config })],
        &directory.join("image.tar"),
    )
}

/// Starts a container with the clients, and nothing else, on the second node.
fn client(cluster: &Cluster, name: &str, network: &str) -> Result<()> {
    let flags = format!("--network {network} --init --constraint node.hostname=={}", cluster.node(1).name());
    ctl(cluster, &format!("service create --detach --name {name} {flags} {IMAGE}"))?;
    cluster.wait_healthy(name, 1, PATIENCE).map(drop)
}

/// Whether `caget` reads the record of `prefix`. `addresses`: where it searches besides its broadcast.
fn reads(cluster: &Cluster, client: &str, addresses: &str, prefix: &str) -> bool {
    let line = format!("env EPICS_CA_ADDR_LIST={addresses} caget -w 3 {prefix}:ENERGY");
    inside(cluster, client, &line).is_ok_and(|answer| answer.contains("12.7"))
}

fn wait_read(cluster: &Cluster, client: &str, addresses: &str, prefix: &str) -> Result<()> {
    let what = format!("{client} to find {prefix} at {addresses:?}");
    wait::until_true(&what, PATIENCE, || reads(cluster, client, addresses, prefix))
}

fn follow_the_page(cluster: &Cluster) -> Result<()> {
    // The laboratory's own addresses have no broadcast address.
    for (index, host) in cluster.lab().hosts().iter().enumerate() {
        let address = format!("10.76.0.{}/24", index + 1);
        run(host.command("ip").args(["address", "add", &address, "broadcast", "+", "dev", "eth0"]))?;
    }
    let compose = PAGE.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next());
    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, compose.context("the page has a Compose file")?)?;
    let deploy = format!("stack deploy -c {} i03", file.display());
    ctl(cluster, &format!("node update {} --label-add beamline=i03", cluster.node(0).name()))?;
    let refused = ctl(cluster, &deploy).err().context("deployed without a grant")?;
    ensure!(refused.to_string().contains("--grant-network-host"), "{refused}");
    ctl(cluster, "policy set i03 --service i03_* --grant-network-host")?;
    ctl(cluster, &deploy)?;

    ctl(cluster, "network create lab")?;
    client(cluster, "i03_console", "host")?;
    client(cluster, "archiver", "lab")?;
    wait_read(cluster, "i03_console", "", "I03")?;
    let address = cluster.node(0).address().to_string();
    inside(cluster, "i03_console", &format!("env EPICS_PVA_ADDR_LIST={address} pvget -w 30 I03:ENERGY"))?;
    wait_read(cluster, "archiver", &address, "I03")?;
    ensure!(!reads(cluster, "archiver", "", "I03"), "a broadcast has left its network");

    let (node, ioc) = running(cluster, "i03_ioc")?;
    node.engine().kill_container(&ioc.id)?;
    wait_read(cluster, "i03_console", "", "I03")?;

    let flags = format!("--network lab --constraint node.hostname=={}", cluster.node(0).name());
    let ioc = "softIoc -S -m P=SIM -d /energy.db";
    ctl(cluster, &format!("service create --detach --name simulator {flags} {IMAGE} {ioc}"))?;
    wait_read(cluster, "archiver", "simulator", "SIM")?;
    ensure!(!reads(cluster, "archiver", "", "SIM"), "a broadcast has left its node");
    Ok(())
}

#[test]
#[ignore = "needs conda-forge: cargo xtask test --lane beamline"]
fn epics_clients_find_their_iocs_as_the_guide_says() -> Result<()> {
    if !can_run("hosts: beamline", &[&LAB[..], &[Need::Conda]].concat()) {
        return Ok(());
    }
    let archive = archive()?;
    let cluster = Cluster::start(Plan::lab(1, 2))?;
    cluster.load(&archive)?;
    follow_the_page(&cluster).with_context(|| cluster.last_words())
}
