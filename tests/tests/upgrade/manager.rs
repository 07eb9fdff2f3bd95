//! Today's manager on a release's data directory, and on its backup.

use std::fs;

use serde_json::Value;
use tests::command::run;
use tests::fixture::{self, Sandbox};

use super::compare::assert_same_output;
use super::{RELEASES, open};

#[test]
fn manager_serves_every_object_of_a_snapshot_and_the_entries_after_it() {
    assert_serves_recorded_objects(fixture::MANAGER);
}

#[test]
fn manager_serves_every_object_of_a_log_without_a_recent_snapshot() {
    assert_serves_recorded_objects(fixture::WHOLE_LOG);
}

#[test]
fn recovered_manager_decrypts_secrets_and_extends_the_audit() {
    for release in RELEASES {
        let (sandbox, _) = open(release, None);
        let dir = sandbox.unpack(fixture::MANAGER).expect("unpacked");
        run(&mut sandbox.manager(&["recover", "--others-are-gone"], &dir)).expect("recovered");
        let _manager = sandbox.start_manager(&dir).expect("the manager starts");
        assert_usable(&sandbox);
    }
}

#[test]
fn backup_restores_every_object_and_its_secrets_decrypt() {
    for release in RELEASES {
        let (sandbox, expected) = open(release, None);
        let dir = sandbox.restore().expect("restored");
        let _manager = sandbox.start_manager(&dir).expect("the manager starts");
        // A restore pauses the release that was under way, and notes its own time there.
        let recorded_at_us = expected["recorded_at_s"].as_u64().expect("a time") * 1_000_000;
        let is_restore_time = |name: &str, value: &Value| {
            ["ended", "since"].contains(&name) && value.as_u64().is_some_and(|time| time >= recorded_at_us)
        };
        assert_same_output(&sandbox, &expected["restored"], &is_restore_time);
        assert_usable(&sandbox);
    }
}

/// The manager is one of three and has no quorum, so its state cannot change during the comparison.
fn assert_serves_recorded_objects(archive: &str) {
    for release in RELEASES {
        let (sandbox, expected) = open(release, None);
        let dir = sandbox.unpack(archive).expect("unpacked");
        let _manager = sandbox.start_manager(&dir).expect("the manager starts");
        // These fields of `manager ls` describe the manager that answers, not the stored data.
        let is_raft_status = |name: &str, _: &Value| ["matched", "reachable"].contains(&name);
        assert_same_output(&sandbox, &expected["manager"], &is_raft_status);
    }
}

/// The leader decrypts what the release has sealed, and accepts changes.
fn assert_usable(sandbox: &Sandbox<'_>) {
    // No command prints a secret, but `apply` compares a declared value with the stored one.
    let dry_run = |value: &str| {
        let declaration = format!("kind: secret\nname: db-password\nlabels: {{ app: mx }}\nvalue: {value}\n");
        fs::write(sandbox.path("secret.yaml"), declaration).expect("written");
        sandbox.ctl(&["apply", "--dry-run", "--filename", "secret.yaml"]).expect("a preview")
    };
    assert!(dry_run("second password").contains("unchanged"), "{}", dry_run("second password"));
    assert!(!dry_run("first password").contains("unchanged"));

    // A rotation ends only when every sealed value has been decrypted and sealed again.
    sandbox.ctl(&["secret", "rotate-key"]).expect("every value is sealed with a new key");
    let config = sandbox.ctl(&["config", "inspect", "--value", "late.conf"]).expect("a config");
    assert_eq!(config, "written after the snapshot");
    sandbox.ctl(&["user", "create", "zoe", "--role", "viewer"]).expect("the authority's key signs");
    sandbox.ctl(&["audit", "verify"]).expect("new records continue the hash chain");
}
