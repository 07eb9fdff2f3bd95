//! What a declaration names of its nodes by text: their directories, their key files, their ports.
//!
//! It is judged once, when somebody declares it, by the leader alone. Managers ask nothing of this when they apply an entry: two versions of
//! the software may know different rules, and must apply one log the same way. So a rule can be added or changed here at any time. What
//! runs is not touched by it: the service goes on, may be scaled, gets new images and returns to what it was; `policy check` lists it, and
//! whoever changes more of it is told what is wrong.
//!
//! Another kind of thing that is named so is another method in [`findings`].

use super::{
    Policy,
    admit::{Breach, Judge, Verb},
    places::{clean, is_public, protected, remote, system},
    ports::OwnPorts,
};
use crate::{
    access::deployer::beyond_image,
    service::{
        Mode, ServiceSpec,
        container::{Mount, MountSource},
    },
};

/// Letters of a secret's name that advice proposes.
const MAX_NAME: usize = 60;

/// What a declaration is judged by, beside itself.
#[derive(Debug, Clone, Copy)]
pub struct Site<'a> {
    /// Those of the cluster.
    pub policies: &'a [Policy],
    /// Where the cluster itself is reached.
    pub own_ports: &'a OwnPorts,
    /// An admin declares it.
    pub is_admin: bool,
    /// Every directory of the site takes a grant, not only those of the system.
    pub asks_owners: bool,
}

/// What a declaration may not name when it comes in this way in place of `present`.
pub fn judge(verb: Verb, present: Option<&ServiceSpec>, new: &ServiceSpec, site: &Site<'_>) -> Vec<Breach> {
    let mut found = match verb {
        Verb::Scale | Verb::Return | Verb::Run => return Vec::new(),
        Verb::Create | Verb::Update | Verb::Rollback | Verb::Schedule => findings(new, site),
    };
    // A pipeline cannot put it right, and whoever goes back has no time to.
    let stays = |old: &&ServiceSpec| {
        let is_scaled = matches!((old.mode, new.mode), (Mode::Replicated(_), Mode::Replicated(_)));
        let mode = if is_scaled { old.mode } else { new.mode };
        // A cron's job has no name of its own.
        let new = ServiceSpec { name: old.name.clone(), mode, ..new.clone() };
        verb == Verb::Rollback || beyond_image(old, &new).is_empty()
    };
    if let Some(old) = present.filter(stays) {
        // A breach reads the same whether its directory is written to or not.
        let writes_again = |(_, mount): &(usize, &Mount)| {
            let mut had = old.template.container.mounts.iter().filter(|it| it.source == mount.source);
            !mount.read_only && had.clone().next().is_some() && had.all(|it| it.read_only)
        };
        let again = new.template.container.mounts.iter().enumerate().filter(writes_again);
        let again: Vec<String> = again.map(|(position, _)| source_path(position)).collect();
        let known = findings(old, site);
        found.retain(|breach| {
            again.contains(&breach.path) || known.iter().all(|it| it.message != breach.message)
        });
    }
    found
}

fn source_path(position: usize) -> String {
    format!("template.container.mounts[{position}].source")
}

/// Everything that a declaration names of its nodes and that takes a grant or is not done any more.
pub fn findings(spec: &ServiceSpec, site: &Site<'_>) -> Vec<Breach> {
    let mut judge = Judge::new(None, spec, site.policies);
    if !site.is_admin {
        judge.directories(site.asks_owners);
    }
    judge.priorities();
    judge.key_files();
    judge.published(site.own_ports);
    judge.breaches
}

/// Everything against a command that somebody runs in a container: a policy that forbids it, and what the container has of its node and
/// would not get today if the same person declared it. Whoever is in a container has all that it has.
pub fn against_exec(spec: &ServiceSpec, site: &Site<'_>) -> Vec<Breach> {
    let mut judge = Judge::new(None, spec, site.policies);
    let forbids = |policy: &&&Policy| policy.spec.forbid.exec;
    if let Some(policy) = judge.restricting.iter().find(forbids).copied()
        && !judge.is_granted(|grants| grants.exec)
    {
        let message = "nobody may run commands in its tasks".to_owned();
        judge.needs_grant(("forbid.exec", "--grant-exec"), Some(policy), "exec".into(), message);
    }
    judge.security();
    judge.binds();
    if !site.is_admin {
        judge.directories(site.asks_owners);
    }
    judge.breaches
}

/// How a certificate becomes a secret.
pub fn make_certificate(name: &str) -> String {
    format!(
        "make one of the certificate chain and its key: cat CHAIN.pem KEY.pem | orchctl secret create {name} -"
    )
}

impl Judge<'_> {
    /// Directories of the system, of its users and of its programs, and where owners are asked the site's data too, on nodes and on
    /// servers; those that own the node take a grant anyway, whoever asks.
    fn directories(&mut self, of_site: bool) {
        for (position, mount) in self.new.template.container.mounts.iter().enumerate() {
            let path = match &mount.source {
                MountSource::Bind(source) if protected(&clean(source), mount.read_only).is_some() => continue,
                MountSource::Bind(source) => clean(source),
                MountSource::Remote { name, driver, options } => remote(name, driver, options),
                MountSource::Volume(_)
                | MountSource::Anonymous
                | MountSource::Tmpfs(_)
                | MountSource::DockerApi => continue,
            };
            if self.grants_bind(&path, mount.read_only) {
                continue;
            }
            let message = match system(&path, mount.read_only) {
                Some(place) => format!("{path} is no place for data but the system's own ({place})"),
                None if of_site && !(mount.read_only && is_public(&path)) => format!("{path} is the site's"),
                None => continue,
            };
            let at = source_path(position);
            self.needs_bind(&path, mount.read_only, None, at, format!("{message}; it needs a grant"));
        }
    }

    /// Certificates by path, as 0.2 had them: the nodes read them as root, whosever they are.
    fn key_files(&mut self) {
        for (position, port) in self.new.ports.iter().enumerate() {
            let Some(tls) = port.tls().filter(|tls| tls.secret().is_none()) else { continue };
            let mut name = self.new.name.clone();
            name.truncate(MAX_NAME);
            let message = format!("{} is a key file of the nodes, and a certificate is a secret", tls.key);
            let ask = format!(
                "make it one: cat {} {} | orchctl secret create {name}-tls -, and publish the port with tls={name}-tls",
                tls.certificate, tls.key
            );
            self.note("certificates", None, format!("ports[{position}].http.tls.key"), message, ask);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        access::identity::Identity,
        id::Generation,
        policy::{Grants, PolicySpec},
        service::{Mode, container::Mount},
        time::ClusterTime,
        traffic::route::{HttpPort, IngressPort, PortTls},
    };

    fn binding(paths: &[&str]) -> ServiceSpec {
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let mount = |path: &&str| Mount {
            source: MountSource::Bind((*path).to_owned()),
            target: "/data".into(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        spec.template.container.mounts = paths.iter().map(mount).collect();
        spec
    }

    fn certified(tls: PortTls) -> ServiceSpec {
        let http = HttpPort { tls: Some(tls), ..HttpPort::default() };
        let port = IngressPort {
            published: 443,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        };
        ServiceSpec { name: "web".into(), ports: vec![port], ..ServiceSpec::default() }
    }

    fn files() -> PortTls {
        PortTls { certificate: "/etc/tls.pem".into(), key: "/etc/tls.key".into(), ..PortTls::default() }
    }

    fn granting(path: &str) -> Policy {
        let grants = Grants { binds: vec![path.to_owned()], ..Grants::default() };
        let spec = PolicySpec { name: "homes".into(), grants, ..PolicySpec::default() };
        Policy { spec, generation: Generation(1), by: Identity::Anonymous, set: ClusterTime(0) }
    }

    fn judged(
        verb: Verb,
        present: Option<&ServiceSpec>,
        new: &ServiceSpec,
        policies: &[Policy],
        is_admin: bool,
    ) -> Vec<Breach> {
        let own_ports = &OwnPorts::new([], []);
        judge(verb, present, new, &Site { policies, own_ports, is_admin, asks_owners: false })
    }

    #[test]
    fn where_owners_are_asked_every_directory_takes_a_grant_on_servers_too() {
        let own_ports = &OwnPorts::new([], []);
        let asked = |spec: &ServiceSpec, policies: &[Policy]| {
            let found = findings(spec, &Site { policies, own_ports, is_admin: false, asks_owners: true });
            found
                .into_iter()
                .map(|breach| breach.ask.rsplit(' ').next().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        let mut spec = binding(&["/data/mx", "/usr/share/zoneinfo"]);
        spec.template.container.mounts[1].read_only = true;
        assert_eq!(asked(&spec, &[]), ["/data/mx"]);
        assert_eq!(asked(&spec, &[granting("/data")]), [""; 0]);
        assert_eq!(asked(&spec, &[granting("/data,user=1001")]), ["/data/mx"], "it says no user");
        spec.template.container.user = Some("1001:100".into());
        assert_eq!(asked(&spec, &[granting("/data,user=1001")]), [""; 0]);
        spec.template.container.runtime.groups = vec!["0".into()];
        assert_eq!(
            asked(&spec, &[granting("/data,user=1001")]),
            ["/data/mx"],
            "another group is another user"
        );
        let options = [("type", "nfs"), ("o", "rw,addr=nas.example"), ("device", "other.example:/export/mx")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let source = MountSource::Remote { name: "mx".into(), driver: "local".into(), options };
        let mut spec = binding(&["/"]);
        spec.template.container.mounts[0].source = source;
        assert_eq!(asked(&spec, &[]), ["nas.example:/export/mx"]);
        assert_eq!(asked(&spec, &[granting("nas.example:/export")]), [""; 0]);
        assert_eq!(asked(&spec, &[granting("other.example:/export")]).len(), 1);
        let mut of = |name: &str, driver: &str, flags: &str, granted: &str| {
            let options =
                [("o", flags), ("device", ":/export")].map(|(key, value)| (key.into(), value.into()));
            let source =
                MountSource::Remote { name: name.into(), driver: driver.into(), options: options.into() };
            spec.template.container.mounts[0].source = source;
            asked(&spec, &[granting(granted)]).len()
        };
        assert_eq!(of("docker.sock", "plugin", "", "/data"), 1, "no directory of the node");
        assert_eq!(of("mx", "local", "addr=/data/mx", "/data"), 1, "a server is no directory");
        assert_eq!(of("mx", "local", "addr=other,ip=nas", "nas:/export"), 1, "which one is it?");
        assert_eq!(of("mx", "maker/plugin", "", "maker/plugin:/mx"), 0);
    }

    #[test]
    fn whoever_runs_a_command_needs_what_the_container_has() {
        let own_ports = &OwnPorts::new([], []);
        let against = |spec: &ServiceSpec, policies: &[Policy], is_admin| {
            let found = against_exec(spec, &Site { policies, own_ports, is_admin, asks_owners: false });
            found.into_iter().map(|breach| breach.rule).collect::<Vec<_>>()
        };
        let mut spec = binding(&["/home/ann"]);
        assert_eq!(against(&spec, &[], false), ["grants.binds"]);
        assert_eq!(against(&spec, &[], true), [""; 0], "an admin could mount it");
        spec.template.container.user = Some("1001".into());
        assert_eq!(against(&spec, &[granting("/home/ann,user=1001")], false), [""; 0]);
        spec.template.container.user = Some("0".into());
        assert_eq!(against(&spec, &[granting("/home/ann,user=1001")], false), ["grants.binds"]);
        spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        spec.template.container.security.privileged = true;
        assert_eq!(against(&spec, &[], true), ["grants.privileged"]);

        spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let (mut forbidding, mut granting) = (granting("/data"), granting("/data"));
        forbidding.spec.forbid.exec = true;
        assert_eq!(against(&spec, &[forbidding.clone()], true), ["forbid.exec"]);
        granting.spec.grants.exec = true;
        assert_eq!(against(&spec, &[forbidding, granting], false), [""; 0]);
    }

    #[test]
    fn a_directory_of_the_system_takes_an_admin_or_a_grant() {
        let spec = binding(&["/data/mx", "/home/ann"]);
        let found = judged(Verb::Create, None, &spec, &[], false);
        let [breach] = &found[..] else { panic!("{found:?}") };
        assert_eq!(breach.path, "template.container.mounts[1].source");
        assert!(breach.ask.ends_with("--service web --grant-bind /home/ann"), "{}", breach.ask);
        assert_eq!(judged(Verb::Create, None, &spec, &[], true), []);
        assert_eq!(judged(Verb::Create, None, &spec, &[granting("/home")], false), []);
        assert_eq!(judged(Verb::Create, None, &spec, &[granting("/home:ro")], false).len(), 1);
    }

    #[test]
    fn a_certificate_by_path_is_refused_with_the_command_that_makes_a_secret_of_it() {
        let spec = certified(files());
        let found = judged(Verb::Create, None, &spec, &[], true);
        let [breach] = &found[..] else { panic!("{found:?}") };
        assert!(breach.ask.contains("cat /etc/tls.pem /etc/tls.key | orchctl secret create web-tls -"));
        assert_eq!(judged(Verb::Create, None, &certified(PortTls::of_secret("web-tls")), &[], false), []);
    }

    #[test]
    fn what_runs_gets_new_images_and_goes_back_and_is_judged_when_more_of_it_changes() {
        let old = ServiceSpec { ports: certified(files()).ports, ..binding(&["/home/ann"]) };
        let on_change = |verb, new: &ServiceSpec| judged(verb, Some(&old), new, &[], false).len();
        let mut image = old.clone();
        image.template.container.image = "web:2".into();
        assert_eq!(on_change(Verb::Update, &image), 0);
        let scaled = ServiceSpec { mode: Mode::Replicated(9), ..old.clone() };
        assert_eq!((on_change(Verb::Scale, &scaled), on_change(Verb::Run, &old)), (0, 0));
        assert_eq!(on_change(Verb::Update, &scaled), 0);
        assert_eq!(on_change(Verb::Update, &ServiceSpec { mode: Mode::Global, ..old.clone() }), 2);
        let mut changed = old.clone();
        changed.template.container.env.insert("A".into(), "B".into());
        assert_eq!((on_change(Verb::Update, &changed), on_change(Verb::Rollback, &changed)), (2, 0));
        let mut another = old.clone();
        another.template.container.mounts.extend(binding(&["/var/lib/dpkg/info"]).template.container.mounts);
        assert_eq!(
            on_change(Verb::Rollback, &another),
            1,
            "a way back brings no place that is not there now"
        );
    }
}
