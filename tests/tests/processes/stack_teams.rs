//! A team deploys its stack, and manages its tokens, alerts and volumes, without an admin.

use tests::{
    cluster::{
        Cluster, Plan,
        ctl::{Ctl, Said},
    },
    command::finish,
    issuer::Issuer,
};

use crate::{PATIENCE, stack_edits::ends, stack_history::spec};

const DENIED: i32 = 4;

/// One manager, and a member each of the teams `team=mx` and `team=em`.
fn start() -> (Cluster, [Ctl; 2]) {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let members = ["mx", "em"].map(|team| {
        let out = cluster.dir().join(format!("{team}.out.toml")).display().to_string();
        cluster
            .ctl()
            .ok(&["user", "create", team, "--role", &format!("team:team={team}"), "--out", &out])
            .expect("a user");
        let own = cluster.ctl().with_config(cluster.dir().join(format!("{team}.toml")));
        own.ok(&["context", "import", &out]).expect("imported");
        own
    });
    (cluster, members)
}

fn say(ctl: &Ctl, line: &str) -> Said {
    ctl.say(&Vec::from_iter(line.split(' ')))
}

/// Writes a Compose file, and returns the words that deploy it.
fn deploy(cluster: &Cluster, stack: &str, fields: &str) -> String {
    let file = cluster.dir().join("compose.yaml");
    let web = format!("{{ image: 'web:1', secrets: [pw], deploy: {{ replicas: 0 }}, {fields} }}");
    std::fs::write(
        &file,
        format!("services: {{ web: {web} }}\nsecrets: {{ pw: {{ content: x }} }}\nvolumes: {{ data: }}"),
    )
    .expect("written");
    format!("stack deploy -c {} {stack}", file.display())
}

fn in_pipeline(cluster: &Cluster, token: &str, line: &str) -> Said {
    let mut command = cluster.ctl().command(&Vec::from_iter(line.split(' ')));
    command
        .env("ORCH_CONFIG", "/nowhere/config.toml")
        .env("ORCH_TOKEN", token)
        .env("ORCH_MANAGERS", cluster.address(0));
    finish(&mut command).expect("orchctl starts").into()
}

fn token(ctl: &Ctl, words: &str) -> String {
    let said = say(ctl, &format!("deploy-token create --quiet {words}"));
    assert_eq!(said.code, 0, "{said:?}");
    said.out.trim().to_owned()
}

#[test]
fn the_token_of_a_stack_deploys_that_stack_within_its_teams_rights() {
    let (cluster, [mx, em]) = start();
    let ci = token(&mx, "ci --stack ispyb --allow deploy,rollback");
    let run = |line: &str| in_pipeline(&cluster, &ci, line);
    ends(run(&deploy(&cluster, "ispyb", "")), 0, "");
    assert_eq!(spec(&cluster, "ispyb_web")["labels"]["team"], "mx");
    ends(run(&deploy(&cluster, "ispyb", "environment: [A=1]").replace("deploy", "diff")), 0, "~ service web");
    ends(run(&deploy(&cluster, "ispyb", "environment: [A=1]")), 0, "");
    ends(run("stack rollback ispyb"), 0, "");
    ends(run(&format!("deploy ispyb_web --image web@sha256:{}", "a".repeat(64))), 0, "");
    let recorded = || Some(run("stack history ispyb")).filter(|said| said.out.contains("image of ispyb_web"));
    cluster.ask("the image's revision", PATIENCE, recorded).expect("recorded");
    ends(run(&deploy(&cluster, "ispyb", "")), 0, "is as declared");

    ends(say(&em, &deploy(&cluster, "cryo", "")), 0, "");
    ends(run(&deploy(&cluster, "ispyb", "x-orch: { secret: cryo_pw }")), DENIED, "cryo_pw");
    ends(run(&deploy(&cluster, "ispyb", "x-orch: { label: team=em }")), DENIED, "");
    ends(run(&deploy(&cluster, "ispyb", "privileged: true")), DENIED, "");
    ends(run(&deploy(&cluster, "other", "")), DENIED, "and no other");
    for line in ["stack rm ispyb", "stack history cryo", "stack ls", "scale ispyb_web=1", "logs cryo_web"] {
        ends(run(line), DENIED, "");
    }
    ends(say(cluster.ctl(), "policy set small --label team=mx --quota-services 1"), 0, "");
    let two = "services: { web: { image: 'web:1' }, db: { image: 'db:1' } }";
    let line = deploy(&cluster, "ispyb", "");
    std::fs::write(cluster.dir().join("compose.yaml"), two).expect("written");
    ends(run(&line), DENIED, "quota.services");
}

#[test]
fn a_team_manages_tokens_for_its_own_services_only() {
    let (cluster, [mx, em]) = start();
    ends(say(&em, &deploy(&cluster, "cryo", "")), 0, "");
    for words in ["--stack cryo", "--service cryo_web --image web", "--stack new --team team=em"] {
        ends(say(&mx, &format!("deploy-token create ci {words}")), DENIED, "");
    }
    let of_service = token(&em, "ci --service cryo_web --image web");
    ends(say(&mx, "deploy-token rm ci"), DENIED, "the team that it belongs to");
    ends(in_pipeline(&cluster, &of_service, &deploy(&cluster, "cryo", "")), DENIED, "and no other");
    ends(say(&em, "deploy-token rm ci"), 0, "");

    // A token for a name that is still free does not reach what another team calls so later.
    let [of_stack, of_service] =
        ["a --stack later", "b --service later_web --image web"].map(|words| token(&mx, words));
    ends(say(&em, &deploy(&cluster, "later", "")), 0, "");
    ends(in_pipeline(&cluster, &of_stack, &deploy(&cluster, "later", "")), DENIED, "");
    ends(
        in_pipeline(
            &cluster,
            &of_service,
            &format!("deploy later_web --image web@sha256:{}", "a".repeat(64)),
        ),
        DENIED,
        "",
    );

    let of_admin = token(cluster.ctl(), "c --stack solo");
    ends(in_pipeline(&cluster, &of_admin, &deploy(&cluster, "solo", "")), 0, "");
    ends(say(&mx, "deploy-token rm c"), DENIED, "");
}

#[test]
fn a_team_binds_its_own_project_and_moves_its_own_volume() {
    let (cluster, [mx, em]) = start();
    ends(say(cluster.ctl(), "issuer set gitlab --url https://127.0.0.1:1 --audience orch"), 0, "");
    let bind = |name: &str| {
        format!("deploy-binding create {name} --stack {name} --issuer gitlab --project-id 42 --ref main")
    };
    ends(say(&mx, &bind("ispyb")), 0, "");
    ends(say(&em, &bind("cryo")), DENIED, "has deploy binding");
    ends(say(&mx, &deploy(&cluster, "ispyb", "volumes: ['data:/data']")), 0, "");
    ends(say(&em, "volume move ispyb_data --cancel"), DENIED, "the team that it belongs to");
    ends(say(&mx, "volume move ispyb_data --cancel"), 5, "ispyb_data");
}

#[test]
fn the_alert_of_a_team_reports_only_its_own_services() {
    let (cluster, [mx, em]) = start();
    let (pager, ca) = (Issuer::start().expect("a receiver"), cluster.dir().join("ca.pem"));
    std::fs::write(&ca, pager.authority()).expect("written");
    let set = format!("alert set pager --webhook {}/hooks/mx --ca {} --after 1s", pager.url(), ca.display());
    ends(em.say_to(&["secret", "create", "theirs", "-"], "x"), 0, "");
    ends(say(&mx, &format!("{set} --secret theirs")), DENIED, "theirs");
    ends(say(&mx, &set), 0, "");
    ends(say(&em, &set), DENIED, "");
    ends(say(&em, "service create --name cryo --detach web:1"), 0, "");
    ends(say(&mx, "service create --name ispyb --detach web:1"), 0, "");
    let heard = || Some(format!("{:?}", pager.posted())).filter(|text| text.contains("ispyb"));
    let heard = cluster.ask("the alert", PATIENCE, heard).expect("it is sent");
    assert!(!heard.contains("cryo"), "{heard}");
}

#[test]
fn a_team_supersedes_no_deployment_that_it_could_not_roll_back() {
    let (cluster, [mx, _]) = start();
    let admin = |theirs: &str| {
        let own = "a: { image: 'web:1', deploy: { replicas: 0, labels: [team=mx] } }";
        ends(
            cluster.ctl().say_to(
                &["stack", "deploy", "--detach", "-c", "-", "s"],
                &format!("services: {{ {own}, {theirs} }}"),
            ),
            0,
            "",
        );
    };
    admin("");
    admin("b: { image: 'web:1', deploy: { labels: [team=em] } }");
    let own = "services: { a: { image: 'web:2', deploy: { replicas: 0 } } }";
    ends(mx.say_to(&["stack", "deploy", "-c", "-", "s"], own), 5, "you may not roll it back");
}
