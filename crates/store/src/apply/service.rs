//! Services: declarations, templates, pins.
//!
//! `previous` always is the declaration before the last change of the *template*; scaling, and published ports that are changed
//! alone, are written into both, so that a rollback returns to the older contents and keeps the present rest,
//! but for targets that came with a release ([`Service::ports_of`]). The templates kept are those that tasks
//! carry, the newest one, and the one that a rollback would return to; the pins are those of the templates and of all kept
//! releases: a rollback asks no registry (invariant I12).

use std::{collections::BTreeSet, sync::Arc};

use model::service::autoscale::{MAX_STEPS, ScalingStep};
use model::{
    access::{
        Scope,
        share::{Resource, ResourceKind},
    },
    cluster::FormerOwner,
    command::{Answer, Rejection},
    event::ObjectChange,
    id::{Generation, ServiceId},
    message,
    service::{
        ImagePin, Mode, ReleaseNote, RolloutState, Service, ServiceSpec, TemplateVersion,
        job::{CronRunRef, JobStatus},
    },
    status::Message,
    traffic::route::IngressPort,
};

use super::{
    expect_generation,
    release::{expect_newest, left_behind},
};
use crate::{Owner, requests::Outcome, resolve::missing, write::Writer};

impl Writer<'_> {
    pub(super) fn create_service(&mut self, id: ServiceId, spec: &Arc<ServiceSpec>) -> Outcome {
        self.create(id, spec, None)
    }

    /// A service, or a job that a cron makes.
    pub(super) fn create(
        &mut self,
        id: ServiceId,
        spec: &Arc<ServiceSpec>,
        cron: Option<CronRunRef>,
    ) -> Outcome {
        if let Some(old) = self.store.service_by_name(&spec.name) {
            return Err(match old.removing {
                true => being_removed(old),
                false => Rejection::Exists { kind: "service".into(), name: spec.name.clone() },
            });
        }
        if self.store.services.contains_key(&id) {
            return Err(Rejection::Conflict(message!(ServiceIdTaken { id })));
        }
        self.unclaimed_ports(id, spec)?;
        self.files_are_there(spec, None)?;
        let networks = self.attached(id, spec)?;
        let first = TemplateVersion(1);
        let mut service = Service {
            id,
            generation: self.generation,
            spec: spec.clone(),
            template: first,
            templates: [(first, Arc::new(spec.template.clone()))].into(),
            previous: None,
            pins: [].into(),
            rollout: None,
            releases: Vec::new(),
            job: spec.job.as_ref().map(|policy| JobStatus::begin(policy, self.at, cron)),
            vacant: Vec::new(),
            created: self.at,
            updated: self.at,
            removing: false,
            maintenance: false,
            scaling_steps: Vec::new(),
        };
        self.record_first(&mut service);
        self.service_event(
            &service,
            ObjectChange::Created,
            message!(ServiceCreated { size: describe(spec) }),
        );
        self.put_service(service);
        self.attach_all(networks);
        Ok(Answer::Service { id, generation: self.generation })
    }

    pub(super) fn update_service(
        &mut self,
        id: ServiceId,
        expected: Generation,
        spec: &Arc<ServiceSpec>,
        note: &ReleaseNote,
    ) -> Outcome {
        let old = self.changeable(id)?;
        expect_newest(&old, note)?;
        expect_generation("service", &old.spec.name, expected, old.generation)?;
        if spec.name != old.spec.name {
            return Err(Rejection::Invalid(message!(ServiceRenamed {
                name: old.spec.name,
                new_name: spec.name
            })));
        }
        if (spec.job.is_some() || old.spec.job.is_some()) && *spec != old.spec {
            return Err(never_changes(&old));
        }
        if is_global(spec.mode) != is_global(old.spec.mode) {
            return Err(Rejection::Invalid(message!(ServiceModeChanged)));
        }
        if *spec == old.spec {
            if self.override_freezes(&old, note) {
                return Ok(self.answer(id));
            }
            return Ok(Answer::Service { id, generation: old.generation });
        }
        self.unclaimed_ports(id, spec)?;
        self.files_are_there(spec, Some(&old))?;
        let networks = self.attached(id, spec)?;
        self.attach_all(networks);
        let mut service = (*old).clone();
        service.spec = spec.clone();
        service.updated = self.at;
        fill_vacant(&mut service, old.spec.mode);
        if spec.template == old.spec.template {
            service.previous = old.previous.as_ref().map(|previous| with_mode(previous, spec.mode));
            if spec.ports != old.spec.ports || !note.keeps_targets {
                let mut ports =
                    service.ports_of(old.previous_template().unwrap_or(old.template)).into_owned();
                if let Some(previous) = old.previous.as_ref().filter(|_| note.keeps_targets) {
                    undo_release(&mut ports, &previous.ports, &old.spec.ports);
                }
                service.previous = service.previous.map(|previous| with_ports(&previous, &ports));
            }
            let settings = |it: &ServiceSpec| {
                (it.aliases.clone(), it.autoscale, it.maintenance_page.clone(), it.pull_secret.clone())
            };
            if settings(spec) != settings(&old.spec) {
                let kept = service.releases.iter_mut().map(|release| &mut Arc::make_mut(release).spec);
                for way_back in kept.chain(&mut service.previous) {
                    Arc::make_mut(way_back).follow_settings(&old.spec, spec);
                }
            }
            self.finish(service, message!(UpdatedInPlace));
        } else {
            service.previous = left_behind(&old, note);
            self.supersede(&mut service);
            self.begin_rollout(&mut service, RolloutState::Updating, note, None, &Message::NONE);
            if note.keeps_targets {
                note_former_ports(&mut service, &old);
            }
            let message = message!(UpdatedTemplate { release: service.template.0 });
            self.rollout_event(&service, message.clone());
            self.finish(service, message);
        }
        Ok(Answer::Service { id, generation: self.generation })
    }

    pub(super) fn scale_services(&mut self, scales: &[(ServiceId, u32)]) -> Outcome {
        let mut seen = BTreeSet::new();
        for (id, _) in scales {
            let service = self.changeable(*id)?;
            if service.job.is_some() {
                return Err(never_changes(&service));
            }
            if is_global(service.spec.mode) {
                let name = &service.spec.name;
                let message = message!(GlobalServiceNotScalable { name });
                return Err(Rejection::Conflict(message));
            }
            if !seen.insert(*id) {
                let message = message!(ScaledTwice { name: service.spec.name });
                return Err(Rejection::Invalid(message));
            }
        }
        for (id, replicas) in scales {
            self.scale(*id, *replicas);
        }
        Ok(match scales {
            [(id, _)] => self.answer(*id),
            _ => Answer::Done,
        })
    }

    pub(crate) fn scale(&mut self, id: ServiceId, replicas: u32) {
        let Some(old) = self.store.services.get(&id).cloned() else { return };
        let mode = Mode::Replicated(replicas);
        if old.spec.mode == mode {
            return;
        }
        let mut service = (*old).clone();
        service.spec = with_mode(&old.spec, mode);
        fill_vacant(&mut service, old.spec.mode);
        service.previous = old.previous.as_ref().map(|previous| with_mode(previous, mode));
        service.updated = self.at;
        let message = message!(Scaled { from: describe(&old.spec), to: replicas });
        self.finish(service, message);
    }

    pub(super) fn remove_service_of(&mut self, id: ServiceId) -> Outcome {
        let old = self.store.services.get(&id).cloned().ok_or_else(|| missing("service", id))?;
        self.note_removal(&old);
        if !old.removing {
            self.unshare(&Resource::new(ResourceKind::Service, &old.spec.name));
            self.note_former_owner(Owner::of(&old.spec));
            self.keep_slots_of(&old);
        }
        if self.store.tasks_of_service(id).next().is_none() {
            self.remove_service(id);
            self.service_event(&old, ObjectChange::Removed, message!(Removed));
            return Ok(Answer::Service { id, generation: self.generation });
        }
        if !old.removing {
            let service = Service { removing: true, updated: self.at, ..(*old).clone() };
            self.finish(service, message!(Removing).because(message!(TasksStopFirst)));
        }
        Ok(self.answer(id))
    }

    /// Keeps the name of a service or cron that is removed for its team, while rights go by it.
    pub(super) fn note_former_owner(&mut self, Owner { name, labels }: Owner<'_>) {
        let store = &*self.store;
        let cluster = store.cluster().filter(|cluster| {
            cluster.has_rights_for(name) && !model::legacy::applies_as_0_2(store.members())
        });
        let Some(mut cluster) = cluster.cloned() else { return };
        let is_key =
            |key: &str| store.teams().any(|team| matches!(team, Scope::Label(label) if label.key == key));
        let mut labels = labels.clone();
        labels.retain(|key, _| is_key(key));
        let all = Arc::make_mut(&mut cluster.former_owners);
        all.retain(|former| former.name != name);
        all.push(FormerOwner { name: name.to_owned(), labels });
        self.put_cluster(cluster);
    }

    pub(super) fn pin_image(&mut self, id: ServiceId, template: TemplateVersion, pin: &ImagePin) -> Outcome {
        let old = self.changeable(id)?;
        if !old.templates.contains_key(&template) {
            let message = message!(TemplateGone { service: old.spec.name, release: template.0 });
            return Err(Rejection::Conflict(message));
        }
        if !old.pins.contains_key(&template) {
            let mut service = (*old).clone();
            service.pins.insert(template, pin.clone());
            let (ImagePin::Digest(text) | ImagePin::LocalId(text)) = pin;
            self.finish(service, message!(ImagePinned { release: template.0, image: text }));
        }
        Ok(self.answer(id))
    }

    /// A step that keeps the count is only noted: it must not make a client's update stale.
    pub(super) fn autoscale(
        &mut self,
        id: ServiceId,
        expected: Generation,
        replicas: u32,
        why: &Message,
    ) -> Outcome {
        let old = self.changeable(id)?;
        if old.generation != expected {
            let (kind, name) = ("service".to_owned(), old.spec.name.clone());
            return Err(Rejection::Stale { kind, name, expected, actual: old.generation });
        }
        self.scale(id, replicas);
        let mut service = (*self.changeable(id)?).clone();
        service.scaling_steps.push(ScalingStep { at: self.at, message: why.clone() });
        service.scaling_steps.drain(..service.scaling_steps.len().saturating_sub(MAX_STEPS));
        self.service_event(&service, ObjectChange::Updated, why.clone());
        self.put_service(service);
        Ok(Answer::Done)
    }

    pub(super) fn set_maintenance(&mut self, id: ServiceId, enabled: bool) -> Outcome {
        let old = self.changeable(id)?;
        let name = &old.spec.name;
        if enabled && old.spec.ports.iter().all(|port| port.http.is_none()) {
            return Err(Rejection::Conflict(message!(MaintenanceNeedsHttp { service: name })));
        }
        if old.maintenance != enabled {
            let message = if enabled {
                message!(MaintenanceStarted { service: name })
            } else {
                message!(MaintenanceEnded { service: name })
            };
            let service = Service { maintenance: enabled, ..(*old).clone() };
            self.service_event(&service, ObjectChange::Updated, message);
            self.put_service(service);
        }
        Ok(self.answer(id))
    }

    /// What a service publishes is published by no other. One that is being removed has its ports until it is gone.
    pub(super) fn unclaimed_ports(&self, id: ServiceId, spec: &ServiceSpec) -> Result<(), Rejection> {
        let bindings: BTreeSet<_> = spec.ports.iter().map(IngressPort::binding).collect();
        let is_rival = |other: &&Service| {
            other.id != id && other.spec.ports.iter().any(|held| bindings.contains(&held.binding()))
        };
        let rivals: Vec<&Service> =
            if bindings.is_empty() { Vec::new() } else { self.store.services().filter(is_rival).collect() };
        for port in &spec.ports {
            let claims = |other: &&&Service| other.spec.ports.iter().any(|held| held.clashes(port));
            if let Some(holder) = rivals.iter().find(claims) {
                let held = holder.spec.ports.iter().find(|held| held.clashes(port)).unwrap_or(port);
                let place = match &port.http {
                    Some(_) if held.http.is_none() => " as TCP".into(),
                    Some(_) if held.tls().is_some() != port.tls().is_some() => {
                        if held.tls().is_some() { " with TLS" } else { " without TLS" }.into()
                    }
                    Some(http) if !http.hosts.is_empty() || http.path != "/" => {
                        format!(" for {}{}", http.hosts.join(", "), http.path)
                    }
                    _ => String::new(),
                };
                let message =
                    message!(PortPublished { port: port.published, place, service: holder.spec.name });
                return Err(Rejection::Conflict(message));
            }
        }
        Ok(())
    }

    /// The service, if it may change: it exists and is not being removed.
    pub(super) fn changeable(&self, id: ServiceId) -> Result<Arc<Service>, Rejection> {
        let service = self.store.services.get(&id).cloned().ok_or_else(|| missing("service", id))?;
        if service.removing { Err(being_removed(&service)) } else { Ok(service) }
    }

    /// Drops the templates that nothing needs any more.
    pub(super) fn trim_templates(&mut self, id: ServiceId) {
        let Some(old) = self.store.services.get(&id).cloned() else { return };
        let mut service = (*old).clone();
        self.trim(&mut service);
        if service.templates.len() < old.templates.len() {
            self.put_service(service);
        }
    }

    fn trim(&self, service: &mut Service) {
        let kept = service.previous_template();
        let (id, newest) = (service.id, service.template);
        let needed = |version: &TemplateVersion| {
            *version == newest || Some(*version) == kept || self.store.template_uses(id, *version) > 0
        };
        service.templates.retain(|version, _| needed(version));
        let listed: BTreeSet<TemplateVersion> =
            service.releases.iter().map(|release| release.number).collect();
        service.pins.retain(|version, _| needed(version) || listed.contains(version));
    }

    /// Stores a changed service with what is said about it.
    pub(super) fn finish(&mut self, mut service: Service, message: Message) {
        service.generation = self.generation;
        self.trim(&mut service);
        self.service_event(&service, ObjectChange::Updated, message);
        self.put_service(service);
    }

    pub(super) fn answer(&self, id: ServiceId) -> Answer {
        let generation = self.store.service(id).map_or(self.generation, |service| service.generation);
        Answer::Service { id, generation }
    }
}

/// More replicas get the lowest free numbers, and those that there are keep theirs.
pub(super) fn fill_vacant(service: &mut Service, before: Mode) {
    let (Mode::Replicated(before), Mode::Replicated(now)) = (before, service.spec.mode) else { return };
    let more = now.saturating_sub(before) as usize;
    service.vacant.drain(..more.min(service.vacant.len()));
    let highest = service.slots().last().unwrap_or_default();
    service.vacant.retain(|number| *number < highest);
}

fn with_mode(spec: &Arc<ServiceSpec>, mode: Mode) -> Arc<ServiceSpec> {
    if spec.mode == mode {
        return spec.clone();
    }
    Arc::new(ServiceSpec { mode, ..(**spec).clone() })
}

pub(super) fn with_ports(spec: &Arc<ServiceSpec>, ports: &[IngressPort]) -> Arc<ServiceSpec> {
    if spec.ports == ports {
        return spec.clone();
    }
    Arc::new(ServiceSpec { ports: ports.to_vec(), ..(**spec).clone() })
}

/// Takes from `ports` what a release has opened, and gives back what it has closed.
fn undo_release(ports: &mut Vec<IngressPort>, before: &[IngressPort], after: &[IngressPort]) {
    if before == after {
        return;
    }
    let has = |ports: &[IngressPort], port: &IngressPort| ports.iter().any(|own| own.clashes(port));
    ports.retain(|port| has(before, port) || !has(after, port));
    let closed: Vec<_> =
        before.iter().filter(|port| !has(after, port) && !has(ports, port)).cloned().collect();
    ports.extend(closed);
}

/// Writes the ports of before into the newest release, if that gives one of them another target.
pub(super) fn note_former_ports(service: &mut Service, old: &Service) {
    let moves = service.spec.ports != old.spec.ports
        && service.spec.ports.iter().any(|port| port.target_among(&old.spec.ports) != port.target);
    if let Some(release) = service.releases.last_mut().filter(|_| moves) {
        Arc::make_mut(release).former_ports.clone_from(&old.spec.ports);
    }
}

fn being_removed(service: &Service) -> Rejection {
    Rejection::Conflict(message!(ServiceBeingRemoved { name: service.spec.name }))
}

fn is_global(mode: Mode) -> bool {
    matches!(mode, Mode::Global)
}

/// What ran before a change would not be what runs after it, and which of the two completed nobody could tell.
fn never_changes(service: &Service) -> Rejection {
    let name = &service.spec.name;
    Rejection::Invalid(match service.job {
        Some(_) => {
            message!(JobImmutable { name })
        }
        None => message!(ServiceCannotBecomeJob { name }),
    })
}

fn describe(spec: &ServiceSpec) -> String {
    match spec.mode {
        Mode::Replicated(completions) if spec.job.is_some() => match completions {
            1 => "a job with 1 completion".into(),
            completions => format!("a job with {completions} completions"),
        },
        Mode::Global if spec.job.is_some() => "a job with one completion on every node".into(),
        Mode::Replicated(1) => "1 replica".into(),
        Mode::Replicated(replicas) => format!("{replicas} replicas"),
        Mode::Global => "one task on every node".into(),
    }
}
