//! Gives lines their service as the label `service_name`, where that would name a journal, a syslog file or a replica.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_logql::service::{self, StreamServices};
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::syslog::names::Names;

use super::host::host_label;
use super::service_name::SERVICE_NAME;
use super::stream_cache::NamedStream;
use crate::push::batch::origin::Origin;
use crate::push::batch::{PushBatch, PushEntry, PushStream, STREAMS_MAX};
use crate::push::request::Context;

/// The number of services that one host can add in a day. Any of its users can make up names with `logger -t`.
const SERVICES_MAX: usize = 500;

const TOO_MANY_SERVICES: Loss = Loss {
    effect: Effect::Altered,
    reason: "too_many_services",
    message: "a host has too many services; further ones do not become the label `service_name`, but `service:NAME` finds them",
};

/// The services that are in use as labels on this node.
#[derive(Debug)]
pub struct ServiceLabels(Mutex<Names>);

impl Default for ServiceLabels {
    fn default() -> Self {
        ServiceLabels(Mutex::new(Names::new(0, SERVICES_MAX)))
    }
}

/// Whether [`ServiceLabels::apply`] can change a stream. Those with a reserved label are not logs, but recorded series.
pub fn lacks_service(stream: &PushStream) -> bool {
    let labels = stream.labels();

    service::is_derived(&|name| labels.get(name))
        && stream.named.duplicate.is_none()
        && labels.iter().all(|(name, _)| !name.starts_with("__"))
}

impl ServiceLabels {
    /// Renames the streams of a batch. Unless `may_divide`, a stream with several services stays as it is.
    pub fn apply(&self, batch: &mut PushBatch, origin: &mut Origin, context: &Context<'_>, may_divide: bool) {
        let streams: Vec<PushStream> = std::mem::take(&mut batch.streams);
        let mut room: usize = STREAMS_MAX.saturating_sub(streams.len());

        for stream in streams {
            let services =
                lacks_service(&stream).then(|| StreamServices::new(&Vec::from_iter(stream.labels().iter())));
            let mut named = |service: &str| {
                self.named(&stream, service, context).unwrap_or_else(|| {
                    origin.count_in(&stream.named, TOO_MANY_SERVICES);
                    stream.named.clone()
                })
            };

            match services {
                Some(services) if !services.depends_on_lines() => {
                    batch
                        .streams
                        .push(PushStream { named: named(services.name()), entries: stream.entries.clone() });
                }
                Some(services) if may_divide && !stream.is_empty() => {
                    let by_service = by_service(batch, &stream, services, room);
                    room -= by_service.len() - 1;

                    let mut start: usize = stream.entries.start;
                    for (service, entries) in by_service {
                        let place = start..start + entries.len();
                        start = place.end;
                        batch.entries[place.clone()].copy_from_slice(&entries);
                        batch.streams.push(PushStream { named: named(&service), entries: place });
                    }
                }
                _ => batch.streams.push(stream),
            }
        }
        batch.replayable = None;
    }

    /// A stream with the label of a service, unless its host has no room for that name.
    fn named(&self, stream: &PushStream, service: &str, context: &Context<'_>) -> Option<Arc<NamedStream>> {
        let labels = stream.labels();
        if labels.get(SERVICE_NAME) == Some(service) || service.len() > context.limits.max_label_value_length
        {
            return Some(stream.named.clone());
        }

        let host: &str = host_label(labels).map_or("", |(_, host)| host);
        self.admit(context, host, service).then(|| {
            let pairs = labels.iter().map(|(name, value)| {
                (name.into(), if name == SERVICE_NAME { service } else { value }.into())
            });
            context.naming().stream(pairs.collect()).into()
        })
    }

    /// A name counts only for the host that has brought it, so the services of a large fleet fit.
    fn admit(&self, &Context { tenant, now, .. }: &Context<'_>, host: &str, service: &str) -> bool {
        let (mut names, sender) = (lock(&self.0), IpAddr::V4(Ipv4Addr::UNSPECIFIED));

        names.admit_in_group(sender, (tenant, 0), 0, service, now)
            || names.admit_app(sender, &format!("{tenant}/{host}"), service, now)
                && names.admit_in_group(sender, (tenant, 0), usize::MAX, service, now)
    }
}

/// The entries of a stream in their order. Beyond `room` further services, they keep the name of the stream.
fn by_service(
    batch: &PushBatch,
    stream: &PushStream,
    mut services: StreamServices,
    room: usize,
) -> BTreeMap<String, Vec<PushEntry>> {
    let stored: &str = stream.labels().get(SERVICE_NAME).unwrap_or_default();
    let mut all: BTreeMap<String, Vec<PushEntry>> = BTreeMap::new();
    let mut metadata: Vec<(&str, &str)> = Vec::new();

    for at in stream.entries.clone() {
        metadata.clear();
        metadata.extend(batch.metadata_of(at));
        let service: &str = services.of_line(batch.line_of(at), &metadata);

        match all.get_mut(service) {
            Some(entries) => entries.push(batch.entries[at]),
            None => {
                let name: &str = if all.len() < room { service } else { stored };
                all.entry(name.to_owned()).or_default().push(batch.entries[at]);
            }
        }
    }
    all
}
