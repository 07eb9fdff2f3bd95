//! Values as people write them on a command line: `1m30s`, `512MiB`, `1.5` cores, `8080:80/tcp`, `type=bind,src=…`.
//!
//! Text in, the model's types or a sentence about what would be right out. A sentence, not a panic and not a default:
//! the caller collects all of them.

mod port;
pub mod probe;

use std::{collections::BTreeMap, net::Ipv4Addr};

use model::{
    service::{
        autoscale::Autoscale,
        container::{Mount, MountSource, Propagation, Tmpfs, Ulimit},
        item::FileMount,
    },
    traffic::network::AddressPool,
};

pub use declaration::units::{Wrong, bytes, bytes_text, duration, duration_text, share, share_text};
use port::port_number;
pub use port::{PortEntry, Published, ports};

/// Reads cores such as `0.5` or `2` as thousandths.
///
/// # Errors
/// Not a positive number of cores.
pub fn cores(text: &str) -> Result<u64, Wrong> {
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() && (0.0..1e6).contains(&number) => {
            // 0 would mean no limit.
            Ok(((number * 1000.0).round() as u64).max(u64::from(number > 0.0)))
        }
        _ => Err(format!("\"{text}\" is no number of cores; write such as 0.5 or 2")),
    }
}

/// Reads `KEY=VALUE`; the value may be empty.
///
/// # Errors
/// There is no `=` or no key.
pub fn pair(text: &str) -> Result<(String, String), Wrong> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("\"{text}\" is no KEY=VALUE")),
    }
}

/// Reads `10.64.0.0/10` as a pool of /16s.
///
/// # Errors
/// Not a prefix, or not one of /16s.
pub fn pool(text: &str) -> Result<AddressPool, Wrong> {
    let wrong = || format!("\"{text}\" is no prefix of networks; expected /8 to /16, as in 10.64.0.0/10");
    let (base, length) = text.split_once('/').ok_or_else(wrong)?;
    let (base, length): (Ipv4Addr, u32) =
        (base.parse().map_err(|_| wrong())?, length.parse().map_err(|_| wrong())?);
    if !(8..=16).contains(&length) {
        return Err(wrong());
    }
    let first = u32::from(base) & (u32::MAX << (32 - length));
    if first != u32::from(base) {
        return Err(format!("\"{text}\" begins within a prefix; {}/{length} is one", Ipv4Addr::from(first)));
    }
    Ok(AddressPool { base, networks: 1 << (16 - length) })
}

/// Reads `NETWORK` or `name=NETWORK,alias=NAME`, with as many aliases as one likes.
pub fn network_use(text: &str) -> (String, Vec<String>) {
    let mut network = text.to_owned();
    let mut aliases = Vec::new();
    for field in text.split(',') {
        match field.split_once('=') {
            Some(("name", name)) => name.clone_into(&mut network),
            Some(("alias", alias)) => aliases.push(alias.to_owned()),
            _ => {}
        }
    }
    (network, aliases)
}

/// Checks that [`network_use`] reads all of a text.
///
/// # Errors
/// It has a part other than `name=` and `alias=`.
pub fn check_network_use(text: &str) -> Result<(), Wrong> {
    let is_unknown = |field: &&str| !field.starts_with("name=") && !field.starts_with("alias=");
    match text.split(',').find(is_unknown).filter(|_| text.contains(['=', ','])) {
        Some(field) => Err(format!("unknown part \"{field}\"; write name=NETWORK,alias=NAME")),
        None => Ok(()),
    }
}

/// What stands between commas. As with docker, a field between double quotes may have commas
/// itself.
fn fields(mut text: &str) -> Result<Vec<&str>, Wrong> {
    let mut fields = Vec::new();
    loop {
        let (field, rest) = match text.strip_prefix('"') {
            None => text.split_once(',').map_or((text, None), |(field, rest)| (field, Some(rest))),
            Some(quoted) => match quoted.split_once("\",") {
                Some((field, rest)) => (field, Some(rest)),
                None => {
                    (quoted.strip_suffix('"').ok_or("a quote is not closed before a comma or the end")?, None)
                }
            },
        };
        fields.push(field);
        let Some(rest) = rest else { return Ok(fields) };
        text = rest;
    }
}

/// Reads `type=bind,src=/data,dst=/data,ro`; the type is `volume` when it is not said.
///
/// # Errors
/// An unknown key, or a missing source or target.
pub fn mount(text: &str) -> Result<Mount, Wrong> {
    let (mut kind, mut source, mut target) = ("volume", None, None);
    let (mut read_only, mut cache, mut shared) = (false, false, false);
    let (mut size, mut mode) = (0, 0);
    let (mut subpath, mut propagation) = (String::new(), Propagation::default());
    let (mut driver, mut options) = (None, BTreeMap::new());
    for field in fields(text)? {
        let (key, value) = field.split_once('=').map_or((field, None), |(key, value)| (key, Some(value)));
        match (key, value) {
            ("type", Some(value)) => kind = value,
            ("source" | "src", Some(value)) => source = Some(value.to_owned()),
            ("target" | "dst" | "destination", Some(value)) => target = Some(value.to_owned()),
            ("readonly" | "ro", None | Some("true" | "1")) => read_only = true,
            ("readonly" | "ro", Some("false" | "0")) => read_only = false,
            ("cache", None | Some("true" | "1")) => cache = true,
            ("cache", Some("false" | "0")) => cache = false,
            ("shared", None | Some("true" | "1")) => shared = true,
            ("shared", Some("false" | "0")) => shared = false,
            ("volume-subpath", Some(value)) => value.clone_into(&mut subpath),
            ("bind-propagation", Some(value)) => propagation = value.parse()?,
            ("volume-driver", Some(value)) => driver = Some(value.to_owned()),
            ("volume-opt", Some(value)) => {
                let (name, value) = pair(value)?;
                if options.insert(name.clone(), value).is_some() {
                    return Err(format!(
                        "volume-opt {name} is there twice; write \"volume-opt={name}=A,B\" with the quotes"
                    ));
                }
            }
            ("tmpfs-size", Some(value)) => size = bytes(value)?,
            ("tmpfs-mode", Some(value)) => mode = octal(value)?,
            _ => {
                return Err(format!(
                    "unknown part \"{field}\"; known are type=, src=, dst=, ro, cache, shared, volume-driver=, volume-opt=NAME=VALUE, \
                     volume-subpath=, bind-propagation=, tmpfs-size= and tmpfs-mode="
                ));
            }
        }
    }
    if kind != "volume" && (driver.is_some() || !options.is_empty()) {
        return Err("volume-driver and volume-opt need type=volume".into());
    }
    if kind != "tmpfs" && (size, mode) != (0, 0) {
        return Err("tmpfs-size and tmpfs-mode need type=tmpfs".into());
    }
    if kind == "tmpfs" && source.is_some() {
        return Err("a tmpfs has no source; write type=volume or type=bind to keep files".into());
    }
    let usual = || (kind == "docker-api").then(|| MountSource::DOCKER_SOCKET.to_owned());
    let target = target.or_else(usual).ok_or_else(|| format!("\"{text}\" has no target (dst=/PATH)"))?;
    let needed = || source.clone().ok_or_else(|| format!("\"{text}\" has no source (src=…)"));
    let source = match kind {
        "bind" => MountSource::Bind(needed()?),
        "volume" if driver.is_some() || !options.is_empty() => {
            MountSource::Remote { name: needed()?, driver: driver.unwrap_or_else(|| "local".into()), options }
        }
        "volume" => source.clone().map_or(MountSource::Anonymous, MountSource::Volume),
        "tmpfs" => MountSource::Tmpfs(Tmpfs { size, mode, ..Tmpfs::default() }),
        "docker-api" => MountSource::DockerApi,
        _ => {
            return Err(format!(
                "\"{kind}\" is no type of mount; expected bind, volume, tmpfs or docker-api"
            ));
        }
    };
    if cache && !matches!(source, MountSource::Volume(_) | MountSource::Anonymous) {
        return Err(format!("\"{text}\": only a volume can be a cache"));
    }
    if shared && !matches!(source, MountSource::Volume(_) | MountSource::Remote { .. } | MountSource::Bind(_))
    {
        return Err(format!("\"{text}\": only a named volume or a bind mount can be shared"));
    }
    Ok(Mount { source, target, read_only, cache, shared, subpath, propagation })
}

/// Reads `NAME[,target=/PATH,uid=0,gid=0,mode=0400]`, a secret or config as a file; `source=NAME` as Docker has it.
///
/// # Errors
/// An unknown key, a value that is none, or no name.
pub fn file(text: &str) -> Result<FileMount, Wrong> {
    let mut mount = FileMount::default();
    let number = |key: &str, value: &str| {
        value
            .parse::<u32>()
            .map(Some)
            .map_err(|_| format!("{key}={value}: write the number that it has in the container"))
    };
    for (position, field) in fields(text)?.into_iter().enumerate() {
        match field.split_once('=') {
            None if position == 0 => mount.name = field.to_owned(),
            Some(("source" | "src", name)) => mount.name = name.to_owned(),
            Some(("target" | "dst", path)) => mount.target = Some(path.to_owned()),
            Some((key @ "uid", value)) => mount.uid = number(key, value)?,
            Some((key @ "gid", value)) => mount.gid = number(key, value)?,
            Some(("mode", value)) => mount.mode = Some(value.parse()?),
            _ => {
                return Err(format!(
                    "unknown part \"{field}\"; known are NAME, target=, uid=, gid= and mode="
                ));
            }
        }
    }
    if mount.name.is_empty() {
        return Err(format!("\"{text}\" names nothing; write NAME[,target=PATH,uid=UID,gid=GID,mode=0400]"));
    }
    Ok(mount)
}

/// Reads `/PATH[:size=64m,mode=1777,uid=1000,gid=1000,exec,ro]`.
///
/// # Errors
/// An unknown option.
pub fn tmpfs(text: &str) -> Result<Mount, Wrong> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let (mut memory, mut read_only) = (Tmpfs::default(), false);
    let number = |value: &str| {
        value.parse().map(Some).map_err(|_| format!("\"{value}\" is no number of a user or group"))
    };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", value) => memory.size = bytes(value)?,
            ("mode", value) => memory.mode = octal(value)?,
            ("uid", value) => memory.uid = number(value)?,
            ("gid", value) => memory.gid = number(value)?,
            ("exec", "") => memory.exec = true,
            ("noexec", "") => memory.exec = false,
            ("ro", "") => read_only = true,
            ("rw", "") => read_only = false,
            // As it is anyway, or without a meaning for memory.
            ("nosuid" | "nodev" | "noatime" | "relatime" | "async", "") => {}
            _ => {
                return Err(format!(
                    "unknown option \"{option}\"; known are size=, mode=, uid=, gid=, exec, noexec, ro and rw"
                ));
            }
        }
    }
    Ok(Mount { read_only, ..Mount::new(MountSource::Tmpfs(memory), target) })
}

fn octal(text: &str) -> Result<u32, Wrong> {
    u32::from_str_radix(text, 8).map_err(|_| format!("\"{text}\" is no octal mode such as 1777"))
}

/// Reads `NAME=SOFT[:HARD]`; `unlimited` or -1 lifts a limit.
///
/// # Errors
/// Not a limit.
pub fn ulimit(text: &str) -> Result<Ulimit, Wrong> {
    let (name, limits) = pair(text)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((&limits, &limits));
    let number = |text: &str| match text {
        "unlimited" => Ok(-1),
        _ => {
            text.parse::<i64>().map_err(|_| format!("\"{text}\" is no limit; write such as nofile=1024:4096"))
        }
    };
    Ok(Ulimit { name, soft: number(soft)?, hard: number(hard)? })
}

/// Splits a command as a shell would, with quotes and backslashes and nothing else.
///
/// # Errors
/// A quote is not closed.
pub fn words(text: &str) -> Result<Vec<String>, Wrong> {
    words_with(text, |escaped| escaped)
}

/// The same, where `unescape` says what a letter behind a backslash stands for.
///
/// # Errors
/// A quote is not closed.
pub fn words_with(text: &str, unescape: fn(char) -> char) -> Result<Vec<String>, Wrong> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (Some(open), _) if letter == open => quote = None,
            (Some('\''), _) => word.get_or_insert_default().push(letter),
            (_, '\\') => word.get_or_insert_default().extend(letters.next().map(unescape)),
            (Some(_), _) => word.get_or_insert_default().push(letter),
            (None, '\'' | '"') => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            (None, _) => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    if quote.is_some() {
        Err("a quote is not closed; close it, or escape it with a backslash".into())
    } else {
        Ok(words)
    }
}

/// Reads `min=2,max=10,cpu=70%,requests=20,down-after=5m`, or `off`.
///
/// # Errors
/// A part is unknown or invalid.
pub fn autoscale(text: &str) -> Result<Option<Autoscale>, Wrong> {
    if text == "off" {
        return Ok(None);
    }
    let mut policy = Autoscale::default();
    for field in text.split(',').map(str::trim) {
        let number = |value: &str| value.parse().map_err(|_| format!("\"{field}\" needs a whole number"));
        match field.split_once('=') {
            Some(("min", value)) => policy.min = number(value)?,
            Some(("max", value)) => policy.max = number(value)?,
            Some(("cpu", value)) => policy.cpu_percent = number(value.strip_suffix('%').unwrap_or(value))?,
            Some(("requests", value)) => policy.requests = number(value)?,
            Some(("down-after", value)) => policy.down_after = duration(value)?,
            _ => {
                return Err(format!(
                    "unknown part \"{field}\"; known are min=, max=, cpu=, requests= and down-after="
                ));
            }
        }
    }
    Ok(Some(policy))
}

/// Reads `NAME=N`; 0 is what takes it away.
pub fn counted(text: &str) -> Result<(String, u32), String> {
    let pair = text.rsplit_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    pair.ok_or_else(|| format!("\"{text}\": write NAME=N, such as detector-license=1 or nvidia.com/gpu=2"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn durations_read_back_from_what_is_written() {
        for (text, millis) in
            [("0", 0), ("500ms", 500), ("10s", 10_000), ("1m30s", 90_000), ("1.5h", 5_400_000)]
        {
            let value = duration(text).unwrap();
            assert_eq!(value, Duration::from_millis(millis), "{text}");
            assert_eq!(duration(&duration_text(value)).unwrap(), value);
        }
        assert_eq!(duration_text(Duration::from_millis(90_500)), "1m30s500ms");
        for text in ["", "10", "s", "-1s", "1y", "1s ", "99999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_powers_of_1024_and_read_back() {
        for (text, value) in
            [("100", 100), ("1k", 1024), ("512MiB", 512 << 20), ("1.5g", 3 << 29), ("2GB", 2 << 30)]
        {
            assert_eq!(bytes(text), Ok(value), "{text}");
            assert_eq!(bytes(&bytes_text(value)), Ok(value));
        }
        for text in ["", "m", "-1", "1x", "99999999t", "1.2.3m"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        assert_eq!((cores("0.5"), cores("2"), cores("0.0004")), (Ok(500), Ok(2000), Ok(1)));
        assert!(cores("-1").is_err() && cores("NaN").is_err() && cores("two").is_err());
    }

    #[test]
    fn a_pool_is_a_prefix_and_reads_back_from_what_is_written() {
        for (text, networks) in
            [("10.64.0.0/10", 64), ("172.16.0.0/12", 16), ("192.168.0.0/16", 1), ("10.0.0.0/8", 256)]
        {
            let read = pool(text).unwrap();
            assert_eq!((read.networks, read.to_string().as_str()), (networks, text));
        }
        for text in
            ["10.64.0.0", "10.64.0.0/17", "10.0.0.0/7", "10.64.0.1/10", "10.65.0.0/10", "a/10", "10.0.0.0/x"]
        {
            assert!(pool(text).is_err(), "{text}");
        }
        let odd = AddressPool { base: Ipv4Addr::new(10, 128, 0, 0), networks: 3 };
        assert_eq!(odd.to_string(), "10.128.0.0 to 10.130.255.255");
    }

    #[test]
    fn a_share_of_requests_reads_back_from_what_is_written() {
        for (text, every) in [("off", 0), ("all", 1), ("1/100", 100)] {
            assert_eq!((share(text), share_text(every)), (Ok(every), text.to_owned()));
        }
        for text in ["", "on", "0", "1/0", "2/3", "1/", "1/-1", "1/99999999999"] {
            assert!(share(text).is_err(), "{text}");
        }
    }

    #[test]
    fn mounts_in_dockers_words() {
        let bind = mount("type=bind,src=/a,dst=/b,ro").unwrap();
        let expected = Mount {
            source: MountSource::Bind("/a".into()),
            target: "/b".into(),
            read_only: true,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        assert_eq!(bind, expected);
        assert_eq!(mount("source=data,target=/d").unwrap().source, MountSource::Volume("data".into()));
        assert!(mount("source=data,target=/d,shared").unwrap().shared);
        for share in
            [r#"src=n,"volume-opt=o=addr=nas,rw",dst=/d"#, r#"src=n,dst=/d,"volume-opt=o=addr=nas,rw""#]
        {
            let MountSource::Remote { options, .. } = mount(share).unwrap().source else { panic!("{share}") };
            assert_eq!(options["o"], "addr=nas,rw");
        }
        assert!(mount("src=n,dst=/d,volume-opt=o=rw,volume-opt=o=soft").unwrap_err().contains("twice"));
        assert!(mount(r#"src=n,dst=/d,"volume-opt=o=rw"#).unwrap_err().contains("quote"));
        assert!(mount("type=bind,source=/data,target=/d,shared").unwrap().shared);
        assert!(mount("type=tmpfs,target=/d,shared").unwrap_err().contains("can be shared"));
        assert_eq!(mount("target=/d").unwrap().source, MountSource::Anonymous);
        let memory = MountSource::Tmpfs(Tmpfs { size: 64 << 20, mode: 0o1777, ..Tmpfs::default() });
        assert_eq!(mount("type=tmpfs,dst=/t,tmpfs-size=64m,tmpfs-mode=1777").unwrap().source, memory);
        assert_eq!(tmpfs("/t:size=64m,mode=1777").unwrap().source, memory);
        assert_eq!(tmpfs("/t:rw,noexec,nosuid,nodev,size=65536k,mode=1777").unwrap().source, memory);
        let theirs = Tmpfs { exec: true, uid: Some(1_000), gid: Some(5), ..Tmpfs::default() };
        assert_eq!(tmpfs("/t:exec,uid=1000,gid=5").unwrap().source, MountSource::Tmpfs(theirs));
        assert!(tmpfs("/t:suid").unwrap_err().contains("unknown option"));
        for text in
            ["type=bind,dst=/b", "type=bind,src=/a", "type=npipe,src=a,dst=b", "src=a,dst=b,colour=red"]
        {
            assert!(mount(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_secret_is_mounted_by_its_name_or_in_dockers_words() {
        assert_eq!(file("db").unwrap().name, "db");
        let whole = file("source=db,target=/etc/db,uid=1000,gid=0,mode=0400").unwrap();
        assert_eq!(
            whole,
            FileMount {
                name: "db".into(),
                version: None,
                target: Some("/etc/db".into()),
                uid: Some(1000),
                gid: Some(0),
                mode: Some(model::service::item::FileMode(0o400)),
            }
        );
        assert_eq!(file("db,mode=0440").unwrap().mode, Some(model::service::item::FileMode(0o440)));
        assert_eq!(file(r#"db,"target=/etc/a,b",uid=1"#).unwrap().target.as_deref(), Some("/etc/a,b"));
        for text in ["", "target=/x", "db,uid=root", "db,mode=999", "db,colour=red", "db,other"] {
            assert!(file(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_command_is_split_as_a_shell_would() {
        let split = |text| words(text).unwrap();
        assert_eq!(split(r#"java -jar 'my app.jar' "" a\ b"#), ["java", "-jar", "my app.jar", "", "a b"]);
        assert!(split("  ").is_empty());
        assert!(words("say 'hello").is_err());
        let limit = ulimit("nofile=1024:unlimited").unwrap();
        assert_eq!((limit.soft, limit.hard), (1024, -1));
    }
}
