//! Published ports.

use model::{service::ServiceSpec, traffic::route::IngressPort};
use serde_json::Value;
use spec_flags::value::{PortEntry, Published};

use super::{
    flags::OWN,
    keys,
    section::{Section, Verdict, scalar},
};

/// The ports of one entry: `8080:80`, `127.0.0.1:8080:80/udp`, `9000-9002:9000-9002`, or a mapping.
pub(super) fn entry(value: Value, service: &Section<'_>, position: usize) -> Vec<Published> {
    let (path, notes) = (format!("{}[{position}]", service.at("ports")), service.notes);
    let mut entry = PortEntry::default();
    let read = match scalar(&value) {
        Some(text) => notes.check(&path, entry.set_short(&text)),
        None => long(Section::new(&path, value, notes), &mut entry),
    };
    if read.is_some() && entry.lacks_number() {
        let text = "it has no number, so the node of each replica chooses one; with a number it is on every server node";
        notes.remark(&path, Verdict::Mapped(text.to_owned()));
    }
    let published = read.and_then(|()| notes.check(&path, entry.finish())).unwrap_or_default();
    if let Some(Published::Host(port)) = published.first()
        && let Some(address) = port.address
    {
        let text = format!("it is open on {address} of each replica's node");
        notes.remark(&path, Verdict::Mapped(text));
    }
    published
}

fn long(mut section: Section<'_>, entry: &mut PortEntry) -> Option<()> {
    let (notes, mut is_valid) = (section.notes, true);
    let keys = [
        ("host_ip", "address"),
        ("published", "published"),
        ("target", "target"),
        ("protocol", "protocol"),
        ("mode", "mode"),
    ];
    for (key, option) in keys {
        if let Some(text) = section.text(key).filter(|text| !text.is_empty()) {
            is_valid &= notes.check(&section.at(key), entry.set(option, &text)).is_some();
        }
    }
    let set = match &*section.text("app_protocol").unwrap_or_default().to_lowercase() {
        "" => Ok(()),
        "http" if entry.is_tcp_ingress() => entry.set("http", ""),
        "h2c" if entry.is_tcp_ingress() => entry.set("backend", "h2c"),
        _ => {
            let why = "only http and h2c have an effect, on a TCP port with a published number and without mode: host";
            notes.remark(&section.at("app_protocol"), Verdict::Ignored(why.to_owned()));
            Ok(())
        }
    };
    notes.check(&section.at("app_protocol"), set);
    if let Some(options) = section.take(OWN) {
        is_valid &= notes.check(&section.at(OWN), set_options(&options, entry)).is_some();
    }
    section.ignore(keys::IGNORED_PORT);
    section.finish();
    is_valid.then_some(())
}

/// `x-orch` of a port has the options of `--publish`. A list repeats an option, and `header` may be a mapping.
fn set_options(options: &Value, entry: &mut PortEntry) -> Result<(), String> {
    for (key, value) in options.as_object().ok_or("a mapping of the options of --publish is expected here")? {
        let text = |value: &Value| scalar(value).ok_or_else(|| format!("{key}: a text is expected here"));
        let values = match value {
            Value::Bool(false) => Vec::new(),
            // An empty variable must not open the port to everybody.
            Value::Array(all) if all.is_empty() && key == "allow" => {
                return Err("allow: the list is empty".into());
            }
            Value::Array(all) => all.iter().map(text).collect::<Result<_, _>>()?,
            Value::Object(all) if key == "header" => all
                .iter()
                .map(|(name, value)| format!("{name}:{}", scalar(value).unwrap_or_default()))
                .collect(),
            one => vec![text(one)?],
        };
        values.iter().try_for_each(|value| entry.set(key, value))?;
    }
    Ok(())
}

/// Says once what `app_protocol` would bring, if the health check asks a plain port by HTTP.
pub(super) fn suggest_http(spec: &ServiceSpec, service: &Section<'_>) {
    let test = spec.template.container.healthcheck.iter().flat_map(|check| &check.test);
    let urls = test.flat_map(|word| word.split("http://").skip(1));
    let asked = Vec::from_iter(urls.map(|url| {
        let authority = url.split(['/', ' ', '"', '\'', '?']).next().unwrap_or_default();
        authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(80)
    }));
    let is_plain =
        |port: &&IngressPort| port.protocol.is_tcp() && port.http.is_none() && !port.proxy_protocol;
    if let Some(port) = spec.ports.iter().filter(is_plain).find(|port| asked.contains(&port.target)) {
        let text = format!(
            "port {} is passed on as TCP. With app_protocol: http, requests are counted and retried, and a \
             release is judged by its answers",
            port.published
        );
        service.notes.remark(&service.at("ports"), Verdict::Mapped(text));
    }
}
