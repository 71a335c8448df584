//! Disks that are destroyed or put back, and the wills and their cancellations that may be lost with them.

use outpost_chaos::timeline::Backup;

use crate::clock::Micros;
use crate::maintain::calm::TRANSIT;
use crate::world::World;

#[derive(Debug)]
pub struct Destroyed {
    pub node: usize,
    pub at: Micros,
    /// Everything that the node accepted before this time had reached the other nodes.
    pub replicated_until: Micros,
    /// When the operator ran `forget`. `None`: the node came back under its name without that command.
    pub forgotten: Option<Micros>,
}

impl World {
    pub(crate) fn note_destroyed(&mut self, node: usize, backup: Option<Backup>) {
        let at = self.clock.now();
        let replicated_until = self.history.calm.replicated_until(backup.map_or(at, |it| it.at));
        // The other nodes, or the backup, may lack a DISCONNECT.
        let (publishes, clients) = (&self.history.publishes, &self.clients);
        self.wills_off.retain(|will| {
            let (client, set) =
                (&clients[publishes[*will].client], publishes[*will].transmissions[0]);
            let recent = client.record.connections_in(replicated_until.saturating_sub(TRANSIT), at);
            (set.node != node && backup.is_none()) || recent.iter().all(|it| it.asked != set.at)
        });
        self.history.destroyed.push(Destroyed { node, at, replicated_until, forgotten: None });
    }
}
