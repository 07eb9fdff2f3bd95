//! Names, kernel settings, the terminal and the log driver, from flags.

use model::service::runtime::{LogDriver, Runtime};

use crate::{args::RuntimeFlags, value};
use declaration::Problems;

/// Writes what the flags say into a declaration; what they do not say stays.
pub fn apply(flags: &RuntimeFlags, runtime: &mut Runtime, problems: &mut Problems) {
    list(&mut runtime.dns, "--dns", &flags.dns, problems, |text| {
        text.parse().map_err(|_| format!("\"{text}\" is no IP address"))
    });
    list(&mut runtime.dns_search, "--dns-search", &flags.dns_search, problems, |text| Ok(text.to_owned()));
    list(&mut runtime.dns_options, "--dns-option", &flags.dns_option, problems, |text| Ok(text.to_owned()));
    list(&mut runtime.groups, "--group", &flags.group, problems, |text| Ok(text.to_owned()));
    let mut hosts = Vec::new();
    list(&mut hosts, "--host", &flags.host, problems, |text| {
        let pair = text.split_once([':', '=']);
        let (name, address) = pair.ok_or_else(|| format!("\"{text}\" is not NAME:ADDRESS"))?;
        Ok((name.to_owned(), address.trim_matches(['[', ']']).to_owned()))
    });
    if !flags.host.is_empty() {
        runtime.hosts = hosts.into_iter().collect();
    }
    let mut sysctls = Vec::new();
    list(&mut sysctls, "--sysctl", &flags.sysctl, problems, value::pair);
    if !flags.sysctl.is_empty() {
        runtime.sysctls = sysctls.into_iter().collect();
    }
    if let Some(size) =
        flags.shm_size.as_deref().and_then(|text| problems.take("--shm-size", value::bytes(text)))
    {
        runtime.shm_size = size;
    }
    runtime.oom_score_adj = flags.oom_score_adj.unwrap_or(runtime.oom_score_adj);
    if let Some(cores) = &flags.cpuset {
        runtime.cpuset.clone_from(cores);
    }
    runtime.tty = flags.tty.unwrap_or(runtime.tty);
    if let Some(name) = &flags.log_driver {
        let options = problems.all("--log-opt", &flags.log_opt, value::pair).into_iter().collect();
        let is_default = name == "json-file" && flags.log_opt.is_empty();
        runtime.log_driver = (!is_default).then(|| LogDriver { name: name.clone(), options });
    } else if !flags.log_opt.is_empty() {
        problems.add("--log-opt", "say the --log-driver that the options are for");
    }
}

/// A warning for each list that has lost entries by getting others: Docker's `--dns-add` and its
/// like keep them.
pub fn dropped(flags: &RuntimeFlags, before: &Runtime, after: &Runtime) -> Vec<String> {
    let entries = |of: &Runtime| -> [Vec<String>; 7] {
        let (dns, hosts) =
            (of.dns.iter().map(ToString::to_string).collect(), of.hosts.keys().cloned().collect());
        let sysctls = of.sysctls.keys().cloned().collect();
        let options = of.log_driver.iter().flat_map(|driver| driver.options.keys().cloned()).collect();
        [dns, of.dns_search.clone(), of.dns_options.clone(), of.groups.clone(), hosts, sysctls, options]
    };
    let RuntimeFlags { dns, dns_search, dns_option, group, host, sysctl, log_opt, .. } = flags;
    let given = [
        ("dns", dns),
        ("dns-search", dns_search),
        ("dns-option", dns_option),
        ("group", group),
        ("host", host),
        ("sysctl", sysctl),
        ("log-opt", log_opt),
    ];
    let mut warnings = Vec::new();
    for (((flag, texts), mut had), has) in given.into_iter().zip(entries(before)).zip(entries(after)) {
        had.retain(|entry| !has.contains(entry));
        let is_given =
            texts.iter().any(|text| !text.is_empty()) || (flag == "log-opt" && flags.log_driver.is_some());
        if !had.is_empty() && is_given {
            warnings.push(format!("--{flag} gives the whole list, so this is gone: {}", had.join(", ")));
        }
    }
    warnings
}

pub(super) fn list<T>(
    field: &mut Vec<T>,
    flag: &str,
    texts: &[String],
    problems: &mut Problems,
    read: impl Fn(&str) -> Result<T, String>,
) {
    if texts.is_empty() {
        return;
    }
    let words = texts.iter().filter(|text| !text.is_empty());
    *field = words.filter_map(|text| problems.take(flag, read(text))).collect();
}
