//! What the engine is told of a container besides its image and its limits: how it resolves names, what
//! its kernel and its terminal are like, where its lines go.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

/// Everything is the engine's default where it is empty or zero.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Runtime {
    /// Name servers that are asked for names outside the cluster, in place of the node's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns: Vec<IpAddr>,
    /// Domains in which short names are looked for, in place of the node's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_search: Vec<String>,
    /// Options of resolv.conf(5), such as `timeout:2`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_options: Vec<String>,
    /// Lines of `/etc/hosts`: an address by name, or `host-gateway` for the node itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, String>,
    /// Further groups of its user, by name or number.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Settings of its own kernel namespaces, such as `net.core.somaxconn`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Bytes of `/dev/shm`.
    #[serde(skip_serializing_if = "is_zero")]
    #[cfg_attr(feature = "schema", schemars(extend("x-unit" = "Size")))]
    pub shm_size: u64,
    /// 0 to 1000: how much sooner than others it is killed when the node runs out of memory.
    #[serde(skip_serializing_if = "is_zero")]
    pub oom_score_adj: u64,
    /// The cores that it may run on, such as `0-3,8`; empty: all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cpuset: String,
    /// A terminal, for programs that want one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Its standard input stays open.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stdin: bool,
    /// Where its lines go besides the node: `None` = nowhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_driver: Option<LogDriver>,
}

/// An engine's log driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LogDriver {
    /// Such as `gelf`.
    pub name: String,
    /// As the driver has them.
    pub options: BTreeMap<String, String>,
}

/// What stands for the node's own address in [`Runtime::hosts`].
pub const HOST_GATEWAY: &str = "host-gateway";

impl Runtime {
    /// Whether everything is the engine's default.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Bytes of all texts.
    pub fn bytes(&self) -> usize {
        let lists = [&self.dns_search, &self.dns_options, &self.groups];
        let options = self.log_driver.as_ref().map(|driver| &driver.options);
        let maps = [&self.hosts, &self.sysctls].into_iter().chain(options);
        let of_maps = maps.flatten().map(|(key, value)| key.len() + value.len());
        lists.into_iter().flatten().map(String::len).chain(of_maps).sum::<usize>() + self.cpuset.len()
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the form that serde asks for")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}
