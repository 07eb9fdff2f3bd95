//! The images of the application and its database: a real WildFly from Maven Central, a real MariaDB and a Java of Debian's packages.
//! One archive has them all, with one layer, since an engine then unpacks it once.

use std::fs::{self, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests::command::run;
use tests::packages::{self, MAVEN};
use tests::{binaries, debian, image};

const WILDFLY: &str = "26.1.3.Final";
const CHECKSUM: &str = "dd615f2d0d9864683fd45827dd78a3e7fed2b0ee84e1a758ad571fc6edb37ebc";
/// The goal that gets one file out of a repository, whichever this machine's settings name.
const COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy";
const SUITE: &str = "bookworm";
/// Java, the database, its driver, and what their scripts call.
const PACKAGES: [&str; 10] = [
    "openjdk-17-jre-headless",
    "mariadb-server-core",
    "mariadb-client-core",
    "libmariadb-java",
    "coreutils",
    "curl",
    "dash",
    "grep",
    "procps",
    "sed",
];
/// Of WildFly and of the packages: what nobody reads here.
const UNREAD: [&str; 12] = [
    "opt/wildfly/appclient",
    "opt/wildfly/bin/client",
    "opt/wildfly/docs",
    "opt/wildfly/domain",
    "opt/wildfly/modules/system/layers/base/org/apache/cxf",
    "opt/wildfly/modules/system/layers/base/org/apache/kafka",
    "opt/wildfly/modules/system/layers/base/org/apache/lucene",
    "usr/share/doc",
    "usr/share/fonts",
    "usr/share/locale",
    "usr/share/man",
    "usr/share/perl",
];
/// Our own files, and where they lie.
const FILES: [(&str, &str); 6] = [
    ("opt/wildfly/standalone/configuration/standalone.xml", include_str!("image/standalone.xml")),
    ("opt/wildfly/modules/org/mariadb/jdbc/main/module.xml", include_str!("image/module.xml")),
    ("opt/ispyb.war/ispyb.jsp", include_str!("image/ispyb.jsp")),
    ("opt/ispyb.war/WEB-INF/web.xml", include_str!("image/web.xml")),
    ("mariadb.sh", include_str!("image/mariadb.sh")),
    ("wildfly.sh", include_str!("image/wildfly.sh")),
];
/// A JVM for two shared cores: up sooner, slower later.
const FAST_START: &str = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC";

/// The images' names and what is told of each; the page on Java applications has the first three.
fn images() -> [Value; 4] {
    let java = "JAVA_HOME=/usr/lib/jvm/java-17-openjdk-amd64";
    let path = "PATH=/opt/wildfly/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let wildfly = |tag: &str, datasource: &str| {
        let env = [
            path.to_owned(),
            java.to_owned(),
            // Makes the start script forward signals
            // (`tests/upstream/wildfly-first-process-ignores-stop.sh`).
            "LAUNCH_JBOSS_IN_BACKGROUND=true".to_owned(),
            format!("JDK_JAVA_OPTIONS={FAST_START}"),
            format!("DATASOURCE={datasource}"),
            format!("RELEASE={tag}"),
        ];
        json!({ "name": format!("registry.example/ispyb:{tag}"), "config": { "Env": env, "Cmd": ["/wildfly.sh"] } })
    };
    [
        json!({ "name": "registry.example/mariadb:11", "config": { "Env": [path], "Cmd": ["/mariadb.sh"] } }),
        wildfly("8.1", "ispybDS"),
        wildfly("8.2", "ispybDS"),
        wildfly(BROKEN, "ispybDB"),
    ]
}

/// The release whose datasource has a wrong name: WildFly runs, without the application.
pub const BROKEN: &str = "8.3";

/// The archive, for `docker load`. The first call takes a minute; it is kept in cargo's target directory.
///
/// # Errors
/// A package cannot be had, or there is no disk.
pub fn archive() -> Result<PathBuf> {
    let place = binaries::target_directory()?.join("scenario-java");
    let mut hasher = DefaultHasher::new();
    (WILDFLY, PACKAGES, UNREAD, FILES, images().map(|image| image.to_string())).hash(&mut hasher);
    let archive = place.join(format!("{:016x}.tar", hasher.finish()));
    if archive.is_file() {
        return Ok(archive);
    }
    println!("makes the images of WildFly {WILDFLY} and MariaDB, once");
    packages::ensure(&MAVEN)?;
    drop(fs::remove_dir_all(&place));
    let work = place.join("work");
    let root = work.join("root");
    fs::create_dir_all(&root)?;
    debian::unpack(SUITE, &PACKAGES, &root)?;
    wildfly(&work, &root).with_context(|| format!("WildFly {WILDFLY}"))?;
    furnish(&root)?;
    image::archive_of(&work, &images(), &archive)?;
    fs::remove_dir_all(&work)?;
    Ok(archive)
}

fn wildfly(work: &Path, root: &Path) -> Result<()> {
    let artifact = format!("-Dartifact=org.wildfly:wildfly-dist:{WILDFLY}:zip");
    let to = format!("-DoutputDirectory={}", work.display());
    run(Command::new("mvn").args(["--quiet", "--batch-mode", COPY, &artifact, &to]))?;
    let zip = work.join(format!("wildfly-dist-{WILDFLY}.zip"));
    let sum = image::sha256(&zip)?;
    ensure!(sum == CHECKSUM, "its checksum is {sum}, not {CHECKSUM}");
    let opt = root.join("opt");
    fs::create_dir_all(&opt)?;
    run(Command::new("unzip").arg("-q").arg(&zip).arg("-d").arg(&opt))?;
    Ok(fs::rename(opt.join(format!("wildfly-{WILDFLY}")), opt.join("wildfly"))?)
}

/// What packages leave to their scripts, and the application.
fn furnish(root: &Path) -> Result<()> {
    for name in UNREAD {
        fs::remove_dir_all(root.join(name)).with_context(|| name)?;
    }
    for (name, text) in FILES {
        let file = root.join(name);
        fs::create_dir_all(file.parent().context("a file in a directory")?)?;
        fs::write(&file, text)?;
        fs::set_permissions(&file, Permissions::from_mode(0o755))?;
    }
    fs::write(root.join("opt/ispyb.war/index.html"), "ISPyB\n")?;
    fs::write(root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")?;
    fs::create_dir_all(root.join("var/lib/mysql"))?;
    fs::create_dir_all(root.join("tmp"))?;
    let driver = "usr/share/java/mariadb-java-client.jar";
    let module = "opt/wildfly/modules/org/mariadb/jdbc/main/mariadb-java-client.jar";
    fs::copy(root.join(driver), root.join(module))?;
    Ok(())
}
