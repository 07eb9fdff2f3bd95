//! The allow-list of declared fields that other teams see: names, numbers and states.
//!
//! Each spec is rebuilt field by field on top of its default, never cloned and then cleared, so a
//! field that is added later stays hidden until it is listed here.

use std::sync::Arc;

use model::{
    access::hidden::HIDDEN,
    service::{
        Failover, Release, Rollout, Service, ServiceSpec, TaskTemplate, UpdatePolicy,
        container::{ContainerSpec, Healthcheck, Mount, MountSource},
        cron::CronSpec,
        hook::Hook,
        item::FileMount,
        job::JobPolicy,
    },
    traffic::{
        network::NetworkSpec,
        route::{HttpPort, IngressPort, PortTls},
    },
    volume::{BackupPlan, VolumeSpec},
};

use super::{Redactor, messages::hide_text};

impl Redactor<'_> {
    /// The service with every declaration that it holds redacted. The rest is the managers' state.
    pub(super) fn service_declarations(&self, service: &Service) -> Service {
        // Clients compare templates to tell old replicas from new ones, so templates that differ
        // only in hidden fields get different values of `force`.
        let mut distinct = Vec::new();
        let mut redact = |original: &TaskTemplate| {
            let known = distinct.iter().position(|it| original.differs_in_placement_at_most(it));
            let position = known.unwrap_or_else(|| {
                distinct.push(original.clone());
                distinct.len() - 1
            });
            TaskTemplate { force: position as u64, ..template(original) }
        };
        let mut spec = |it: &ServiceSpec| Arc::new(self.service_spec(it, redact(&it.template)));
        let (current, previous) = (spec(&service.spec), service.previous.as_deref().map(&mut spec));
        let releases = service.releases.iter().map(|release| {
            let former_ports = release.former_ports.iter().map(port).collect();
            // The URL of a CI job can hold a token.
            let job = String::new();
            Arc::new(Release { spec: spec(&release.spec), job, former_ports, ..Release::clone(release) })
        });
        let releases = releases.collect();
        let templates =
            service.templates.iter().map(|(number, it)| (*number, Arc::new(redact(it)))).collect();
        let rollout = service.rollout.clone().map(|rollout| Rollout {
            hook: rollout.hook.as_ref().map(hook),
            despite_freeze: hidden(rollout.despite_freeze.as_ref()),
            ..rollout
        });
        Service { spec: current, previous, releases, templates, rollout, ..service.clone() }
    }

    pub(super) fn cron_spec(&self, spec: &CronSpec) -> CronSpec {
        CronSpec {
            name: spec.name.clone(),
            schedule: spec.schedule.clone(),
            zone: spec.zone.clone(),
            job: self.service_spec(&spec.job, template(&spec.job.template)).into(),
            suspended: spec.suspended,
            ..CronSpec::default()
        }
    }

    pub(super) fn network_spec(&self, spec: &NetworkSpec) -> NetworkSpec {
        let (name, labels) = (spec.name.clone(), self.labels(&spec.labels));
        NetworkSpec { name, labels, internal: spec.internal, default: spec.default }
    }

    pub(super) fn volume_spec(&self, spec: &VolumeSpec) -> VolumeSpec {
        let backup = spec.backup.as_ref().map(|plan| BackupPlan {
            schedule: plan.schedule.clone(),
            zone: plan.zone.clone(),
            keep: plan.keep,
            hook: hidden(plan.hook.as_ref()),
            verify: hidden(plan.verify.as_ref()),
        });
        let (mut backup_problem, mut moving) = (spec.backup_problem.clone(), spec.moving.clone());
        hide_text(&mut backup_problem);
        if let Some(moving) = &mut moving {
            hide_text(&mut moving.problem);
            hide_text(&mut moving.last_try);
        }
        VolumeSpec {
            name: spec.name.clone(),
            service: spec.service.clone(),
            labels: self.labels(&spec.labels),
            backup,
            backed_up: spec.backed_up,
            backup_problem,
            backup_suspended: spec.backup_suspended,
            lost: spec.lost,
            moving,
            ..VolumeSpec::default()
        }
    }

    fn service_spec(&self, spec: &ServiceSpec, template: TaskTemplate) -> ServiceSpec {
        let failover = |it: &Failover| Failover { to: it.to, peer: it.peer.clone(), ..Failover::default() };
        let job = |it: &JobPolicy| JobPolicy { concurrency: it.concurrency, ..JobPolicy::default() };
        let pre_deploy = spec.update.pre_deploy.as_ref().map(hook);
        ServiceSpec {
            name: spec.name.clone(),
            labels: self.labels(&spec.labels),
            mode: spec.mode,
            template,
            update: UpdatePolicy { pre_deploy, ..UpdatePolicy::default() },
            ports: spec.ports.iter().map(port).collect(),
            job: spec.job.as_ref().map(job),
            needs: spec.needs.clone(),
            aliases: spec.aliases.clone(),
            failover: spec.failover.as_ref().map(failover),
            ..ServiceSpec::default()
        }
    }
}

/// Hosts and paths stay visible: teams share ports and must see what is taken.
pub(super) fn port(port: &IngressPort) -> IngressPort {
    let http = port.http.as_ref().map(|http| HttpPort {
        hosts: http.hosts.clone(),
        path: http.path.clone(),
        tls: http.tls.as_ref().map(|tls| PortTls::of_secret(&tls.secret)),
        redirect_https: http.redirect_https,
        ..HttpPort::default()
    });
    IngressPort {
        published: port.published,
        target: port.target,
        http,
        proxy_protocol: port.proxy_protocol,
        protocol: port.protocol,
        allow: Vec::new(),
    }
}

fn template(template: &TaskTemplate) -> TaskTemplate {
    let mut redacted = TaskTemplate {
        container: container(&template.container),
        placement: template.placement.clone(),
        ..TaskTemplate::default()
    };
    // Tells periodic work from a crash loop.
    redacted.restart.delay = template.restart.delay;
    redacted
}

fn container(container: &ContainerSpec) -> ContainerSpec {
    let file =
        |it: &FileMount| FileMount { name: it.name.clone(), version: it.version, ..FileMount::default() };
    let volumes = container.mounts.iter().filter(|mount| matches!(mount.source, MountSource::Volume(_)));
    let check = || Healthcheck { test: vec!["CMD".into(), HIDDEN.into()], ..Healthcheck::default() };
    ContainerSpec {
        image: container.image.clone(),
        // Always set: it marks the view as incomplete, and validation refuses it.
        command: vec![HIDDEN.into()],
        env: container.env.keys().map(|name| (name.clone(), HIDDEN.into())).collect(),
        mounts: volumes.map(|mount| Mount { target: HIDDEN.into(), ..mount.clone() }).collect(),
        ports: container.ports.clone(),
        networks: container.networks.clone(),
        resources: container.resources,
        counted: container.counted.clone(),
        healthcheck: container.is_checked().then(check),
        stop_grace: container.stop_grace,
        drain: container.drain,
        secrets: container.secrets.iter().map(file).collect(),
        configs: container.configs.iter().map(file).collect(),
        ..ContainerSpec::default()
    }
}

fn hook(hook: &Hook) -> Hook {
    Hook { command: vec![HIDDEN.into()], migration: hook.migration, ..Hook::default() }
}

fn hidden(text: Option<&String>) -> Option<String> {
    text.map(|_| HIDDEN.into())
}
