//! Counts the work of each host in a large cluster.

use std::time::Duration;

use kontiki_testkit::simulation::Outcome::{Executed, Pending};
use kontiki_testkit::simulation::hosts::{Counts, Hosts};
use kontiki_testkit::simulation::{Dice, hosts::HostSimulation};

use crate::hosts::Command::Add;
use crate::hosts::{Counter, counter, millis, secs};

/// `KONTIKI_HOSTS` and `KONTIKI_GROUPS` set the size.
#[test]
#[ignore = "takes minutes, and prints figures"]
fn work_of_each_host() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let (count, groups): (u64, u64) =
        (number("KONTIKI_HOSTS", 100), number("KONTIKI_GROUPS", 10_000));
    let mut dice = Dice::new(1);
    let mut hosts = HostSimulation::new(counter).hosts(count).start();
    hosts.run_for(millis(300));
    println!("{count} hosts, {groups} groups; the mean and the most of a host");

    measure("creation", &mut hosts, count, |hosts| {
        for group in 1..=groups {
            let mut founders = Vec::new();
            while founders.len() < 3 {
                founders.extend(Some(1 + dice.below(count)).filter(|it| !founders.contains(it)));
            }
            assert_eq!(hosts.begin_create(group, founders[0], &founders), Pending);
        }
        hosts.wait_for_sleep();
    });
    measure("idle", &mut hosts, count, |hosts| hosts.run_for(secs(1)));

    let mut write = |hosts: &mut Hosts<Counter>, among: u64| {
        let mut calls = Vec::new();
        for _ in 0..1000 {
            for _ in 0..count.div_ceil(20) {
                let group = 1 + dice.below(among);
                let leader = hosts.current_leader(group).expect("each group is led");
                calls.push(hosts.begin(group, leader, Add(1)));
            }
            hosts.run_for(millis(1));
        }
        hosts.wait_for_sleep();
        assert!(calls.iter().all(|call| matches!(hosts.outcome(*call), Executed(_))));
        println!("{} writes in a second among {among} groups:", calls.len());
    };
    measure("writes", &mut hosts, count, |hosts| write(hosts, groups));
    measure("writes", &mut hosts, count, |hosts| write(hosts, count));

    measure("a host dies", &mut hosts, count, |hosts| {
        let led: Vec<u64> =
            (1..=groups).filter(|it| hosts.current_leader(*it) == Some(1)).collect();
        let began = hosts.now();
        hosts.cut_power(1);
        while led.iter().any(|group| hosts.current_leader(*group).is_none()) {
            assert!(hosts.now() - began < secs(10), "all groups are led again");
            hosts.run_for(millis(10));
        }
        println!("its {} groups are led again after {:?}:", led.len(), hosts.now() - began);
        hosts.wait_for_sleep();
    });
}

fn measure(
    name: &str,
    hosts: &mut Hosts<Counter>,
    count: u64,
    run: impl FnOnce(&mut Hosts<Counter>),
) {
    let all =
        |hosts: &Hosts<Counter>| (1..=count).map(|host| hosts.counts(host)).collect::<Vec<_>>();
    let (before, began) = (all(hosts), hosts.now());
    run(hosts);
    let (after, took): (_, Duration) = (all(hosts), hosts.now() - began);
    let figure = |of: fn(&Counts) -> u64| {
        let each = after.iter().zip(&before).map(|(after, before)| of(after) - of(before));
        format!("{} / {}", each.clone().sum::<u64>() / count, each.max().unwrap_or(0))
    };
    println!(
        "  {name}, {took:.2?}: pulses {}, messages {}, syncs {}, turns {}",
        figure(|it| it.pulses),
        figure(|it| it.messages),
        figure(|it| it.syncs),
        figure(|it| it.turns),
    );
}
