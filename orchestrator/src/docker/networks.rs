//! `/networks`

use std::collections::BTreeMap;

use ::http::StatusCode;
use axum::{Json, body::Body, extract::Path};
use model::{
    cluster::{Object, ObjectKind},
    command::Answer as Outcome,
    message,
    request::{ApiError, ErrorCode, NetworkView, Request, Response},
    service::container::ContainerSpec,
    traffic::network::{Network, NetworkSpec},
};
use serde_json::{Map, Value, json};

use super::{
    Answered, Refusal, change, declaration,
    fields::{Fields, Notes, says_nothing},
    query::{Filters, Params},
    spec, time, unexpected,
};
use crate::http::Caller;

/// What networks have to say that has no effect here, and is given back.
const SAID: [&str; 2] = ["Attachable", "Options"];

const FROM_POOL: &str = "not supported; leave it out: addresses come from orchctl network pool";

const FILTERS: [&str; 7] = ["dangling", "driver", "id", "label", "name", "scope", "type"];

/// `GET /networks`
pub async fn list(caller: Caller, params: Params) -> Answered {
    let filters = params.filters(&FILTERS)?;
    let networks = all(&caller).await?.into_iter().filter(|network| {
        filters.begins("id", &network.id.to_string())
            && filters.is_in("name", &network.spec.name)
            && filters.labels("label", &network.spec.labels)
            && filters.is("driver", "overlay")
            && filters.is("scope", "swarm")
            && filters.is("type", "custom")
            && filters.admits("dangling", |wanted| {
                (wanted == "true" || wanted == "1") == network.addresses.is_empty()
            })
    });
    // Ansible looks for the networks of a service in this list, and nowhere else.
    let host = admits_host(&filters).then(|| host("local"));
    Ok(Json(networks.map(|network| shown(&network)).chain(host).collect()))
}

/// The node's own network, which services may be in, too.
fn host(scope: &str) -> Value {
    json!({ "Name": "host", "Id": "host", "Scope": scope, "Driver": "host", "Labels": {} })
}

/// As in Swarm, who asks for the networks of the cluster or for unused ones does not get it.
pub fn admits_host(filters: &Filters) -> bool {
    filters.begins("id", "host")
        && filters.is_in("name", "host")
        && filters.of("label").is_empty()
        && filters.is("driver", "host")
        && filters.is("scope", "local")
        && filters.is("type", "builtin")
        && filters.admits("dangling", |wanted| wanted != "true" && wanted != "1")
}

/// `GET /networks/{id}`
pub async fn inspect(caller: Caller, Path(id): Path<String>) -> Answered {
    if id == "host" {
        return Ok(Json(host("swarm")));
    }
    Ok(Json(shown(&find(&caller, &id).await?)))
}

/// `POST /networks/create`
pub async fn create(
    caller: Caller,
    params: Params,
    body: Body,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    let (spec, warnings) = read(&declaration(&caller, body).await?)?;
    let name = spec.name.clone();
    let request = Request::put(Object::Network(spec));
    if params.flag("dry-run") {
        caller.ask(Request::Preview(Box::new(request))).await?;
        return Ok((StatusCode::OK, Json(json!({ "Warning": warnings.join("; ") }))));
    }
    let created = change(&caller, request).await.map_err(|error| match error.code {
        ErrorCode::AlreadyExists => ApiError::new(ErrorCode::AlreadyExists, message!(NetworkExists { name })),
        _ => error,
    });
    let Outcome::Network { id } = created? else { return Err(unexpected().into()) };
    Ok((StatusCode::CREATED, Json(json!({ "Id": id, "Warning": warnings.join("; ") }))))
}

/// `DELETE /networks/{id}`
pub async fn remove(caller: Caller, Path(id): Path<String>) -> Result<StatusCode, Refusal> {
    let network = find(&caller, &id).await?;
    let name = &network.spec.name;
    let uses = |container: &ContainerSpec| container.networks.contains(name);
    super::remove(&caller, Request::delete(ObjectKind::Network, network.id.to_string()), uses).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// All networks.
pub async fn all(caller: &Caller) -> Result<Vec<Network>, ApiError> {
    let views: Vec<NetworkView> = caller.look(Request::List(ObjectKind::Network)).await?.try_into()?;
    Ok(views.into_iter().map(|view| view.network).collect())
}

async fn find(caller: &Caller, reference: &str) -> Result<Network, Refusal> {
    match caller.look(Request::GetNetwork(reference.to_owned())).await {
        Ok(Response::Networks(mut views)) if views.len() == 1 => Ok(views.remove(0).network),
        Ok(_) => Err(unexpected().into()),
        Err(error) if error.code == ErrorCode::NotFound => Err(Refusal::missing("network", reference)),
        Err(error) => Err(error.into()),
    }
}

fn read(given: &Value) -> Result<(NetworkSpec, Vec<String>), ApiError> {
    let notes = Notes::default();
    let given = Fields::new(given, &notes);
    if given.text("Driver").as_deref() != Some("overlay") {
        notes.problem(
            "Driver",
            "networks of the cluster are of the driver overlay; others belong to single engines",
        );
    }
    for name in ["ConfigOnly", "Ingress"] {
        if given.flag(name) {
            notes.problem(name, "there are no such networks here; published ports need none");
        }
    }
    if given.text("Scope").is_some_and(|scope| scope != "swarm") {
        notes.problem("Scope", "a network spans the cluster; write swarm");
    }
    let ipam = given.section("IPAM");
    if ipam.sections("Config").iter().any(|config| !config.is_empty())
        || ipam.text("Driver").is_some_and(|driver| driver != "default")
        || !ipam.section("Options").is_empty()
    {
        notes.problem("IPAM", FROM_POOL);
    }
    if !given.section("ConfigFrom").is_empty() {
        notes.problem("ConfigFrom", FROM_POOL);
    }
    for name in given.map("Options").keys() {
        let ignored = notes.check("Options", declaration::swarm::network_option(name));
        if let Some(why) = ignored.filter(|_| name != "encrypted") {
            notes.warn(format!("option {name} has no effect: {why}"));
        }
    }
    if given.has("EnableIPv4") && !given.flag("EnableIPv4") {
        notes.problem("EnableIPv4", "networks have IPv4 addresses; leave it out");
    }
    given.refuse_flag("EnableIPv6", "networks have IPv4 addresses only, so leave it out");
    if given.flag("Attachable") {
        notes.warn("Attachable has no effect: only services of the cluster are in its networks");
    }
    let mut spec = NetworkSpec {
        name: given.text("Name").unwrap_or_default(),
        labels: given.map("Labels"),
        internal: given.flag("Internal"),
        default: false,
    };
    let said = SAID.iter().filter_map(|name| Some(((*name).to_owned(), given.get(name)?.clone())));
    // An option may be one by its name alone, such as `encrypted`.
    let is_default = |name: &str, value: &Value| match name {
        "Options" => value == &json!({}),
        _ => says_nothing(value),
    };
    let said: Map<String, Value> = said.filter(|(name, value)| !is_default(name, value)).collect();
    if !said.is_empty() {
        spec.labels.insert(spec::LABEL.to_owned(), Value::Object(said).to_string());
    }
    notes.finish(spec)
}

fn shown(network: &Network) -> Value {
    let mut shown = json!({
        "Name": network.spec.name,
        "Id": network.id,
        "Created": time(network.created),
        "Scope": "swarm",
        "Driver": "overlay",
        // Ansible removes a network and makes it anew where this is not what it has asked for.
        "EnableIPv4": true,
        "EnableIPv6": false,
        "IPAM": { "Driver": "default", "Options": null, "Config": [{ "Subnet": format!("{}/16", network.base) }] },
        "Internal": network.spec.internal,
        "Attachable": false,
        "Ingress": false,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": {},
        "Options": {},
        "Labels": spec::labels(&network.spec.labels),
    });
    let said = network
        .spec
        .labels
        .get(spec::LABEL)
        .and_then(|text| serde_json::from_str::<BTreeMap<String, Value>>(text).ok());
    for (name, value) in said.into_iter().flatten() {
        shown[name] = value;
    }
    shown
}

/// A network as tasks show it.
pub fn attached(network: &Network) -> Value {
    json!({
        "ID": network.id,
        "Version": { "Index": network.generation.0 },
        "CreatedAt": time(network.created),
        "UpdatedAt": time(network.created),
        "Spec": {
            "Name": network.spec.name,
            "Labels": spec::labels(&network.spec.labels),
            "DriverConfiguration": { "Name": "overlay" },
            "Scope": "swarm",
        },
        "DriverState": { "Name": "overlay" },
        "IPAMOptions": { "Driver": { "Name": "default" }, "Configs": [{ "Subnet": format!("{}/16", network.base) }] },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_says_that_it_has_ipv4_addresses() {
        let given = json!({ "Name": "front", "Driver": "overlay", "EnableIPv4": true });
        let network = Network {
            id: model::id::NetworkId(7),
            generation: model::id::Generation(1),
            spec: read(&given).expect("valid").0,
            base: [10, 128, 0, 0].into(),
            addresses: [].into(),
            last: 0,
            created: model::time::ClusterTime(1),
        };
        assert_eq!(shown(&network)["EnableIPv4"], true);
    }

    #[test]
    fn what_would_be_dropped_is_refused() {
        let with =
            |name: &str, value: Value| read(&json!({ "Name": "front", "Driver": "overlay", name: value }));
        for (name, value, usual) in [
            ("Scope", json!("local"), json!("swarm")),
            ("IPAM", json!({ "Driver": "dhcp" }), json!({ "Driver": "default", "Config": [{}] })),
            ("IPAM", json!({ "Options": { "a": "b" } }), json!({ "Options": {} })),
            ("ConfigFrom", json!({ "Network": "base" }), json!({ "Network": "" })),
            ("EnableIPv6", json!(true), json!(false)),
            ("Options", json!({ "mtu": "1300" }), json!({ "encrypted": "" })),
        ] {
            assert_eq!(with(name, value).expect_err(name).problems[0].path, name);
            assert!(with(name, usual).expect("valid").1.is_empty(), "{name}");
        }
        assert!(with("Ingress", json!(true)).expect_err("refused").message.as_str().starts_with("Ingress"));
    }
}
