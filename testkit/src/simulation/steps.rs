//! The steps that the scripts of one group and of hosts have in common.

/// Defines the steps for a type with the methods `id`, `act` and `step`. `Action` and `subject` must
/// be in scope.
macro_rules! common_steps {
    () => {
        /// Kills the process of a node. Everything that it has written survives.
        #[track_caller]
        pub fn crash(&mut self, node: u64) {
            self.act(Action::Crash(self.id(node)));
        }

        /// Cuts the power of a node. Writes that were not synced may be lost in part.
        #[track_caller]
        pub fn cut_power(&mut self, node: u64) {
            self.act(Action::PowerCut(self.id(node)));
        }

        /// Starts a node from its disk, and kills it first if it runs. Does not wait until it has
        /// caught up.
        #[track_caller]
        pub fn restart(&mut self, node: u64) {
            self.act(Action::Restart(self.id(node)));
        }

        /// Stops scheduling a node. Its messages and calls wait until it is resumed.
        #[track_caller]
        pub fn pause(&mut self, node: u64) {
            self.act(Action::Pause(self.id(node)));
        }

        /// Continues a paused node.
        #[track_caller]
        pub fn resume(&mut self, node: u64) {
            self.act(Action::Resume(self.id(node)));
        }

        /// Cuts all links of a node.
        #[track_caller]
        pub fn isolate(&mut self, node: u64) {
            self.act(Action::Isolate(self.id(node)));
        }

        /// Cuts all links between two sets of nodes.
        #[track_caller]
        pub fn partition(&mut self, left: &[u64], right: &[u64]) {
            let both = left.iter().find(|node| right.contains(node));
            assert!(
                both.is_none(),
                "a node is on both sides of {left:?} | {right:?}; leave it out"
            );
            let mut sides = [Vec::new(), Vec::new()];
            for (side, nodes) in sides.iter_mut().zip([left, right]) {
                for node in nodes {
                    side.push(self.id(*node));
                }
            }
            let [left, right] = sides;
            self.act(Action::Split(left, right));
        }

        /// Drops the messages from one node to another, but not those in the other direction.
        #[track_caller]
        pub fn cut(&mut self, from: u64, to: u64) {
            self.act(Action::Cut((self.id(from), self.id(to))));
        }

        /// Repairs all links.
        #[track_caller]
        pub fn heal(&mut self) {
            self.act(Action::Heal);
        }

        /// Blocks the writes to the log of a node until [`repair_disk`](Self::repair_disk).
        #[track_caller]
        pub fn stall_disk(&mut self, node: u64) {
            self.act(Action::Stall(self.id(node)));
        }

        /// Gives a stalled or slow disk its normal speed.
        #[track_caller]
        pub fn repair_disk(&mut self, node: u64) {
            self.act(Action::Work(self.id(node)));
        }

        /// Repairs all links and disks, and resumes all nodes. Starts those that are down, and
        /// restarts a host that has a stopped replica.
        #[track_caller]
        pub fn repair(&mut self) {
            self.step(|world| {
                world.simulator.repair_all();
                Ok(())
            });
        }

        /// Waits for a second of real time, and executes the log again. This finds a service that
        /// reads a clock in seconds.
        #[track_caller]
        pub fn assert_ignores_clock(&mut self) {
            self.step(|world| world.assert_ignores_clock());
        }

        /// Sets the time of day, in either direction. A simulation begins at the start of 2030.
        #[track_caller]
        pub fn set_time_of_day(&mut self, time: std::time::SystemTime) {
            self.step(|world| world.set_time_of_day(time));
        }

        /// Performs any [`Action`](crate::sim::Action) of the simulator, given as text: `"slow N2 50ms"`, `"fill N1 4096"`,
        /// `"network lost=100 repeated=30 latency=20ms"`.
        #[track_caller]
        pub fn perform(&mut self, action: &str) {
            let parsed = match action.parse() {
                Ok(parsed) => parsed,
                Err(reason) => {
                    panic!(
                        "cannot perform `{action}`: {reason}; see `kontiki_testkit::sim::Action`"
                    )
                }
            };
            if let Some(id) = subject(&parsed).filter(|_| !matches!(parsed, Action::New(_))) {
                self.id(id.get());
            }
            self.act(parsed);
        }
    };
}

pub(super) use common_steps;
