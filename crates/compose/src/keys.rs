//! Keys of the Compose specification that this cluster does not implement.
//!
//! Such a key is refused. The only exceptions are the `IGNORED_` tables: a key belongs there only
//! if a container without it has the same data and the same access. docs/compose.md lists them.

/// Keys, each with a text for the user.
pub(super) type Keys = &'static [(&'static str, &'static str)];

/// Keys of a service that have no effect, with the reason.
pub(super) const IGNORED_SERVICE: Keys = &[
    ("build", "images are built beforehand, by a pipeline or docker build, and named by image"),
    ("develop", "it is for docker compose watch"),
    ("attach", "orchctl logs follows any service"),
    ("expose", "services of a network reach every port of each other"),
    ("pull_refresh_after", "each stack deploy looks up what the tag means now"),
    ("cpu_count", "deploy.resources.limits.cpus is for this"),
    ("cpu_percent", "deploy.resources.limits.cpus is for this"),
    ("cpu_shares", "deploy.resources.reservations.cpus keeps cores free"),
    ("mem_swappiness", "containers do not swap"),
    ("memswap_limit", "containers do not swap"),
];

/// Keys of a service that are refused, with what to write instead.
pub(super) const UNSUPPORTED_SERVICE: Keys = &[
    ("annotations", "write labels"),
    ("blkio_config", "remove the key; disk I/O cannot be limited"),
    ("cgroup", "remove the key; each container has a private cgroup namespace"),
    ("cgroup_parent", "set limits in deploy.resources.limits"),
    ("cpu_period", "write deploy.resources.limits.cpus"),
    ("cpu_quota", "write deploy.resources.limits.cpus"),
    ("cpu_rt_period", "remove the key; containers get no real-time CPU bandwidth"),
    ("cpu_rt_runtime", "remove the key; containers get no real-time CPU bandwidth"),
    ("credential_spec", "remove the key, which is for Windows"),
    ("device_cgroup_rules", "list the devices under devices"),
    ("domainname", "write the fully qualified name as hostname"),
    ("external_links", "join the other service's network with external: true, and use its name or alias"),
    ("isolation", "remove the key, which is for Windows"),
    ("mac_address", "remove the key; the engine assigns MAC addresses"),
    ("models", "write the model's address in environment"),
    ("oom_kill_disable", "raise deploy.resources.limits.memory"),
    (
        "pre_start",
        "write the command as pre-deploy in x-orch, or as a service that this one depends on with \
         service_completed_successfully",
    ),
    ("provider", "name an image"),
    ("runtime", "write gpus for a GPU, or set the default runtime of the node's engine"),
    ("storage_opt", "mount a volume, or a tmpfs with a size"),
    ("userns_mode", "remove the key; user namespaces are a setting of the node's engine"),
    ("uts", "write hostname: \"{{.Node.Hostname}}\" for the node's host name"),
    // Only nodes know an image's volumes, so the files cannot say what would be inherited.
    ("volumes_from", "mount the same named volumes in both services"),
];

/// Keys of a network that are refused.
pub(super) const UNSUPPORTED_NETWORK: Keys = &[
    ("enable_ipv6", "remove the key; networks have IPv4 addresses only"),
    ("ipam", "remove the key and use service names; addresses come from orchctl network pool"),
];

/// Keys of a service's entry in `networks` that are refused.
pub(super) const UNSUPPORTED_ATTACHMENT: Keys = &[
    ("driver_opts", "remove the key; write sysctls for kernel settings"),
    ("gw_priority", "write networks as a list; the first network has the default route"),
    ("interface_name", "remove the key; the engine names interfaces"),
    ("ipv4_address", "remove the key and use the service's name, whose address never changes"),
    ("ipv6_address", "remove the key; networks have IPv4 addresses only"),
    ("link_local_ips", "remove the key and use the service's name"),
    ("mac_address", "remove the key; the engine assigns MAC addresses"),
    ("priority", "write networks as a list, which keeps its order"),
];

/// Keys of a secret or config that are refused.
pub(super) const UNSUPPORTED_ITEM: Keys = &[
    ("driver", "write file, environment or external: true"),
    ("driver_opts", "write file, environment or external: true"),
    ("template_driver", "create it with orchctl config create --template, and write external: true"),
];

/// Keys of a port that have no effect.
pub(super) const IGNORED_PORT: Keys = &[("name", "ports have no names")];

/// Keys of an entry in `depends_on` that have no effect.
pub(super) const IGNORED_DEPENDENCY: Keys = &[("required", "services that are left out are not waited for")];
