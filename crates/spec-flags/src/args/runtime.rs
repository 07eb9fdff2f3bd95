//! Flags for names, kernel settings, the terminal and the log driver of containers.

use clap::Args;

/// Each that is given takes the place of what was declared; a list is given whole, and `""` empties it.
#[derive(Args, Debug, Default, Clone)]
pub struct RuntimeFlags {
    /// A name server for names outside the cluster, in place of the node's; may be repeated
    #[arg(long, value_name = "ADDRESS", help_heading = "Names and kernel")]
    pub dns: Vec<String>,
    /// A domain in which short names are looked for; may be repeated
    #[arg(long, value_name = "DOMAIN", help_heading = "Names and kernel")]
    pub dns_search: Vec<String>,
    /// An option of resolv.conf(5), such as timeout:2; may be repeated
    #[arg(long, value_name = "OPTION", help_heading = "Names and kernel")]
    pub dns_option: Vec<String>,
    /// A line of /etc/hosts: NAME:ADDRESS, or NAME:host-gateway for the node; may be repeated
    #[arg(long, value_name = "NAME:ADDRESS", help_heading = "Names and kernel")]
    pub host: Vec<String>,
    /// A further group of its user; may be repeated
    #[arg(long, value_name = "GROUP", help_heading = "Names and kernel")]
    pub group: Vec<String>,
    /// A setting of its own kernel namespaces, such as net.core.somaxconn=1024; may be repeated
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Names and kernel")]
    pub sysctl: Vec<String>,
    /// The cores that it may run on, such as 0-3,8; "" = all (default)
    #[arg(long, value_name = "CORES", help_heading = "Resources")]
    pub cpuset: Option<String>,
    /// Size of /dev/shm
    #[arg(long, value_name = "SIZE", help_heading = "Names and kernel")]
    pub shm_size: Option<String>,
    /// 0 to 1000: how much sooner than others it is killed when the node runs out of memory
    #[arg(long, value_name = "N", help_heading = "Names and kernel")]
    pub oom_score_adj: Option<u64>,
    /// A terminal, for programs that want one
    #[arg(long, short = 't', value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub tty: Option<bool>,
    /// Where its lines go besides the node: gelf, syslog, journald, fluentd, local, none; json-file is the default
    #[arg(long, value_name = "DRIVER", help_heading = "Names and kernel")]
    pub log_driver: Option<String>,
    /// An option of the log driver, such as gelf-address=udp://logs.example.org:12201; may be repeated
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Names and kernel")]
    pub log_opt: Vec<String>,
}
