//! Generates the requests of the simulated API servers.

use std::sync::Arc;

use base::key::prefix_end;
use prost::Message;
use proto::etcdserverpb as pb;

use super::Source;
use super::cache::Caches;
use super::compactor::Compactor;
use super::events::Events;
use super::objects::{Change, LEASES, Objects, PODS, PREFIX, namespace_of};
use super::shares::{Action, Shares};
use crate::client::{Call, Next, Wait, Work, decode};
use crate::commands::next_page;

/// The names of the request kinds, as shown in the table. A write that is due during a compaction
/// is counted in a second tally, at its index plus the number of kinds.
pub(super) const KINDS: [&str; 7] =
    ["renewal", "pod created", "pod updated", "pod deleted", "get", "list", "event created"];
pub(super) const RENEWAL: usize = 0;
const CREATED: usize = 1;
const UPDATED: usize = 2;
const DELETED: usize = 3;
const GET: usize = 4;
const LIST: usize = 5;
pub(super) const EVENT: usize = 6;
pub(super) const WRITES: [usize; 5] = [RENEWAL, CREATED, UPDATED, DELETED, EVENT];

/// The gRPC methods used, indexed by `TXN` and `RANGE`.
pub(super) const METHODS: [&str; 2] = [rpc::kv::TXN.path(), rpc::kv::RANGE.path()];
const TXN: usize = 0;
const RANGE: usize = 1;

/// The cycle of changes to a pod: it is deleted, recreated, and then updated as bound, started and
/// ready.
const POD_CYCLE: [(Change, usize); 5] = [
    (Change::Delete, DELETED),
    (Change::Write, CREATED),
    (Change::Write, UPDATED),
    (Change::Write, UPDATED),
    (Change::Write, UPDATED),
];
/// The number of keys in one page of a list.
const PAGE: i64 = 50;

/// Creates all objects, one in each turn.
pub(super) struct Fill {
    pub(super) objects: Arc<Objects>,
    /// The object that each client is creating.
    pub(super) current: Vec<usize>,
}

impl Work for Fill {
    fn begin(&mut self, client: usize, turn: u64, message: &mut Vec<u8>) -> Call {
        let object = turn as usize % self.objects.count();
        self.current[client] = object;
        message.extend(self.objects.transaction(object, Change::Write).encode_to_vec());
        Call { method: TXN, kind: 0, reads: true }
    }

    fn proceed(&mut self, client: usize, response: &[u8], _: &mut Vec<u8>) -> Next {
        self.objects.note(self.current[client], Change::Write, &decode(response)?);
        Ok(None)
    }
}

/// A client, which owns a disjoint subset of the nodes and pods.
struct Client {
    /// The index of this client across all connections.
    number: usize,
    /// The number of lease renewals so far. `pods` counts the pod changes.
    leases: usize,
    pods: usize,
    current: Current,
}

/// A client's in-flight request.
enum Current {
    Change(usize, Change, Call),
    /// The read of one pod, or of the revision that the cache must reach.
    Get,
    List(pb::RangeRequest),
    Event,
}

/// The parts of the simulated cluster that all connections share.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) objects: Arc<Objects>,
    pub(super) caches: Caches,
    pub(super) events: Arc<Events>,
    pub(super) compactor: Arc<Compactor>,
}

impl Cluster {
    pub(super) fn new(objects: Objects, api_servers: usize) -> Cluster {
        let caches = (0..api_servers).map(|_| Default::default()).collect();
        Cluster {
            objects: Arc::new(objects),
            caches,
            events: Arc::default(),
            compactor: Arc::default(),
        }
    }
}

/// Generates the mix of requests on one connection.
pub(super) struct Mix {
    cluster: Cluster,
    clients: Vec<Client>,
    /// The number of clients across all connections.
    count: usize,
    shares: Shares,
}

impl Mix {
    /// Creates the mix for the clients in `numbers`, out of `count` clients in total.
    pub(super) fn new(cluster: Cluster, numbers: Vec<usize>, count: usize, shares: Shares) -> Mix {
        // Start each client at a different point in the pod cycle.
        let client = |number| Client { number, leases: 0, pods: number, current: Current::Get };
        let clients = numbers.into_iter().map(client).collect();
        Mix { cluster, clients, count, shares }
    }

    /// Picks the next object of client `number` among the `total` objects that start at `first`. A
    /// client owns every `count`-th object and cycles through them.
    fn next(&self, number: usize, changed: usize, first: usize, total: usize) -> usize {
        let own = (total - number).div_ceil(self.count);
        first + number + changed % own * self.count
    }

    fn renew(&mut self, client: usize) -> (usize, Change, usize) {
        let Client { number, leases, .. } = self.clients[client];
        self.clients[client].leases += 1;
        (self.next(number, leases, 0, self.cluster.objects.nodes()), Change::Write, RENEWAL)
    }

    /// Takes the client's pods through the cycle of changes, one pod after another.
    fn change_pod(&mut self, client: usize) -> (usize, Change, usize) {
        let Client { number, pods, .. } = self.clients[client];
        self.clients[client].pods += 1;
        let nodes = self.cluster.objects.nodes();
        let total = self.cluster.objects.count() - nodes;
        let pod = self.next(number, pods / POD_CYCLE.len(), nodes, total);
        let (change, kind) = POD_CYCLE[pods % POD_CYCLE.len()];
        (pod, change, kind)
    }

    /// Begins the get of a pod, or the list of its namespace.
    fn read(&mut self, client: usize, pod: usize, kind: usize, message: &mut Vec<u8>) -> Call {
        let objects = &self.cluster.objects;
        let mut range = pb::RangeRequest { limit: 1, ..Default::default() };
        let mut current = Current::Get;
        if objects.source == Source::Cache {
            range.key = format!("{PREFIX}pods").into();
        } else if kind == GET {
            range.key = objects.key(objects.nodes() + pod);
        } else {
            let namespace = namespace_of(pod);
            range.range_end = prefix_end(namespace.as_bytes()).into();
            (range.key, range.limit) = (namespace.into(), PAGE);
            current = Current::List(range.clone());
        }
        message.extend(range.encode_to_vec());
        self.clients[client].current = current;
        Call { method: RANGE, kind, reads: kind == LIST || objects.source == Source::Cache }
    }
}

impl Work for Mix {
    fn begin(&mut self, client: usize, turn: u64, message: &mut Vec<u8>) -> Call {
        let objects = &self.cluster.objects;
        let pod = (turn / 7) as usize % (objects.count() - objects.nodes());
        let offset = if self.cluster.compactor.delays(turn) { KINDS.len() } else { 0 };
        let (object, change, kind) = match self.shares.draw(turn) {
            Action::Renew => self.renew(client),
            Action::ChangePod => self.change_pod(client),
            Action::Get => return self.read(client, pod, GET, message),
            Action::List => return self.read(client, pod, LIST, message),
            Action::RecordEvent => {
                message.extend(self.cluster.events.transaction(pod, turn).encode_to_vec());
                self.clients[client].current = Current::Event;
                return Call { method: TXN, kind: EVENT + offset, reads: false };
            }
        };
        let call = Call { method: TXN, kind: kind + offset, reads: true };
        message.extend(self.cluster.objects.transaction(object, change).encode_to_vec());
        self.clients[client].current = Current::Change(object, change, call);
        call
    }

    fn wait(&self, client: usize, response: &[u8]) -> Option<Wait> {
        if self.cluster.objects.source == Source::Store {
            return None;
        }
        let Client { number, current, .. } = &self.clients[client];
        let (resource, header) = match current {
            Current::Change(object, ..) => {
                let conflict =
                    decode::<pb::TxnResponse>(response).ok().filter(|txn| !txn.succeeded)?;
                (
                    if *object < self.cluster.objects.nodes() { LEASES } else { PODS },
                    conflict.header,
                )
            }
            Current::Get | Current::List(_) => {
                (PODS, decode::<pb::RangeResponse>(response).ok()?.header)
            }
            Current::Event => return None,
        };
        let caches = &self.cluster.caches;
        caches[number % caches.len()][resource].wait_for(header?.revision)
    }

    fn proceed(&mut self, client: usize, response: &[u8], message: &mut Vec<u8>) -> Next {
        match &mut self.clients[client].current {
            Current::Get | Current::Event => Ok(None),
            Current::Change(object, change, call) => {
                if self.cluster.objects.note(*object, *change, &decode(response)?) {
                    return Ok(None);
                }
                message.extend(self.cluster.objects.transaction(*object, *change).encode_to_vec());
                Ok(Some(*call))
            }
            Current::List(range) => {
                let response: pb::RangeResponse = decode(response)?;
                // API servers decide from `count`, not from `more`, whether to fetch another page.
                if response.count <= response.kvs.len() as i64 || !next_page(range, &response) {
                    return Ok(None);
                }
                message.extend(range.encode_to_vec());
                Ok(Some(Call { method: RANGE, kind: LIST, reads: true }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn reads_and_conflicts_wait_for_the_cache() {
        let cluster = Cluster::new(Objects::new(1, 1, 20..=20, Source::Cache), 1);
        let Cluster { objects, caches, .. } = cluster.clone();
        let mut mix = Mix::new(cluster, vec![0], 1, Shares::new(0, 0, false));
        for revision in 1..300 {
            let mut message = Vec::new();
            let call = mix.begin(0, revision as u64, &mut message);
            // Each resource has one object, so their numbers are equal.
            let resource = if call.kind == RENEWAL { LEASES } else { PODS };
            // These bytes are both a failed transaction and an empty range.
            let header = Some(pb::ResponseHeader { revision, ..Default::default() });
            let response = pb::TxnResponse { header, ..Default::default() }.encode_to_vec();
            assert!(mix.wait(0, &response).is_some());
            let (key, version) = (objects.key(resource), revision % 2);
            let kv = KeyValue { key, version, mod_revision: revision, ..Default::default() };
            objects.note_event(resource, &kv);
            caches[0][resource].advance(revision);
            assert!(mix.wait(0, &response).is_none());

            let mut retry = Vec::new();
            assert_eq!(
                mix.proceed(0, &response, &mut retry).unwrap().is_some(),
                call.method == TXN
            );
            if call.method == TXN {
                let retry: pb::TxnRequest = decode(&retry).unwrap();
                let expected = pb::compare::TargetUnion::ModRevision(revision * version);
                assert_eq!(retry.compare[0].target_union, Some(expected));
                assert!(retry.failure.is_empty());
            } else {
                let range: pb::RangeRequest = decode(&message).unwrap();
                assert!(range.key.ends_with(b"/pods") && range.range_end.is_empty());
            }
        }
    }

    #[test]
    fn the_mix_has_its_percentages_and_each_object_has_one_owner() {
        let cluster = Cluster::new(Objects::new(10, 25, 20..=20, Source::Store), 0);
        let objects = Arc::clone(&cluster.objects);
        let clients = |numbers| Mix::new(cluster.clone(), numbers, 4, Shares::new(0, 0, false));
        let mut mixes = [clients(vec![0, 2]), clients(vec![1, 3])];
        let mut kinds = [0; KINDS.len()];
        let mut owners = vec![None; objects.count()];
        for turn in 0..2000 {
            let (mix, client) = (turn as usize % 2, turn as usize / 2 % 2);
            let call = mixes[mix].begin(client, turn, &mut Vec::new());
            kinds[call.kind] += 1;
            if let Current::Change(object, change, _) = mixes[mix].clients[client].current {
                let owner = owners[object].get_or_insert((mix, client));
                assert_eq!(*owner, (mix, client), "object {object}");
                let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
                let done = pb::TxnResponse { header, succeeded: true, ..Default::default() };
                assert!(objects.note(object, change, &done));
            }
        }
        let [renewals, created, updated, deleted, gets, lists, events] = kinds;
        let near = |count: u64, share: u64| count.abs_diff(20 * share) < 100;
        assert!(near(renewals, 50) && near(gets, 33) && lists > 10 && events == 0, "{kinds:?}");
        assert!(deleted > 20 && created > 20 && updated > 2 * created, "{kinds:?}");
        assert!(owners.iter().all(Option::is_some));
    }
}
