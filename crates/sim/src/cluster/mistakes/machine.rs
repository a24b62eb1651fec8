//! One machine with a server: its disk, the images of that disk, and what the operator has put there.

use std::sync::mpsc::Sender;

use replica::leader::{self, Admission, Member, ServerMember, Status};
use replica::{
    Configuration, Error, LogStore, Moment, NoProbe, Outbox, Outgoing, Peer, Replica, Settings, Timing, Unconnected,
    number_of,
};
use state::{Level, Limits};
use wire::duration::GoDuration;

use crate::cluster::disk::{Disk, Image};
use crate::cluster::invariants::equal_states::bytes_of;
use crate::cluster::world::SECOND;

struct Wire(Sender<Outgoing>);

impl Outbox for Wire {
    fn send(&mut self, outgoing: Outgoing) {
        self.0.send(outgoing).expect("the site outlives its machines");
    }
}

#[derive(Default)]
pub(super) struct Machine {
    pub id: String,
    /// It decides the name and the address.
    pub place: u8,
    pub disk: Disk,
    /// Oldest first.
    pub images: Vec<Image>,
    pub replica: Option<Replica>,
    /// It has `bootstrap_expect = 1`.
    pub bootstraps: bool,
    /// The `peers.json` for its next start.
    pub file: Option<Vec<Peer>>,
    pub has_left: bool,
    pub is_retired: bool,
}

impl Machine {
    pub(super) fn peer(&self) -> Peer {
        Peer { id: self.id.clone(), address: format!("10.0.0.{}:8300", self.place), voter: true }
    }

    pub(super) fn stop(&mut self) {
        self.replica = None;
    }

    pub(super) fn retire(&mut self) {
        self.stop();
        self.is_retired = true;
    }

    pub(super) fn start(&mut self, seed: u64, now: u64, wire: Sender<Outgoing>) -> Result<(), Error> {
        let settings = Settings {
            id: self.id.clone(),
            address: self.peer().address,
            limits: Limits::default(),
            timing: Timing::of_multiplier(1),
            seed,
            founding: self.bootstraps.then(|| Configuration::founding(seed, [(self.id.clone(), self.peer().address)])),
            // The rule must hold without this second guard too.
            asks_first: seed.is_multiple_of(2),
        };
        if let Some(file) = self.file.take() {
            self.recover(file, Settings { asks_first: true, ..settings.clone() })?;
        }

        let (mut replica, _) =
            Replica::open(self.disk.open(), settings, Moment(now), Box::new(NoProbe), Box::new(Wire(wire)))?;
        let autopilot =
            state::autopilot::Config { server_stabilization_time: GoDuration(SECOND as i64), ..Default::default() };
        replica.set_tasks(leader::Settings { autopilot: Some(autopilot), ..leader::Settings::default() });
        self.replica = Some(replica);
        Ok(())
    }

    /// The steps of `server::recovery`.
    fn recover(&mut self, file: Vec<Peer>, settings: Settings) -> Result<(), Error> {
        self.disk.set_loss(None)?;
        self.disk.commit_everything();
        let (mut replica, _) =
            Replica::open(self.disk.open(), settings, Moment(0), Box::new(NoProbe), Box::new(Unconnected))?;
        compact(&self.disk, &mut replica)?;

        let peers = file.into_iter().map(|peer| (number_of(&peer.id), peer)).collect();
        let recovered =
            replica.configuration().recovered(peers, replica.snapshot_meta().index, replica.state().level());
        Ok(self.disk.set_configuration(recovered.encode())?)
    }

    pub(super) fn take_snapshot(&mut self) -> Result<(), Error> {
        self.replica.as_mut().map_or(Ok(()), |replica| compact(&self.disk, replica))
    }

    /// The operator's order. Returns whether the server had another history than that one.
    pub(super) fn follow(&mut self, address: &str, now: u64) -> bool {
        self.replica.as_mut().is_some_and(|replica| replica.discard_history(address, Moment(now)).is_ok())
    }

    /// This machine as the agent of a server with that configuration reports it.
    pub(super) fn member(&self, viewer: &Configuration, is_reachable: bool) -> Member {
        let own = self.replica.as_ref().filter(|_| is_reachable).map(Replica::configuration);
        let admission = match own.map(|own| own.cluster) {
            None => Admission::Unknown,
            Some(0) => Admission::New,
            Some(cluster) if cluster == viewer.cluster => Admission::Returning,
            Some(_) => Admission::Refused("it belongs to another cluster".to_owned()),
        };
        let status = match own {
            _ if self.has_left => Status::Left,
            Some(_) => Status::Alive,
            None => Status::Failed,
        };

        let address = std::net::SocketAddr::from(([10, 0, 0, self.place], 8300));
        let server = Some(ServerMember {
            address,
            grpc_ports: Default::default(),
            read_replica: false,
            bootstrap: false,
            level: Level::LATEST,
            build: String::new(),
            admission,
        });
        let name = format!("machine-{}", self.place);
        Member { name, id: self.id.clone(), address: address.ip(), version: String::new(), status, server }
    }
}

fn compact(disk: &Disk, replica: &mut Replica) -> Result<(), Error> {
    disk.write_snapshot(replica.snapshot_meta(), bytes_of(replica.state()));
    replica.snapshot_taken(replica.snapshot_meta(), 0)
}
