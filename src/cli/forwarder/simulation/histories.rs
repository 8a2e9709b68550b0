//! The promises of forwarding, each with the mishaps that could break it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::hub::Cluster;
use super::log::{Log, number};
use super::{Scene, World, each_seed};
use crate::wire::error::ErrorCode;

const PLAIN: Scene = Scene {
    settings: &[],
    gateways: 1,
    partitions: 2,
    hub_partitions: 2,
    may_read: true,
    is_shared: false,
    has_kills: true,
    has_late_requests: true,
    has_refused: false,
};

/// Several local partitions, of several gateways, share the hub's one with other producers.
const FLEET: Scene = Scene { gateways: 2, hub_partitions: 1, is_shared: true, ..PLAIN };

const NONE: [u32; 0] = [];

fn without_read(scene: Scene) -> Scene {
    Scene { may_read: false, ..scene }
}

#[track_caller]
fn assert_once_and_in_order(world: &World, arrived: &[u32]) {
    for wanted in world.wanted() {
        let of_partition = arrived.iter().filter(|number| wanted.binary_search(number).is_ok());
        assert_eq!(Vec::from_iter(of_partition.copied()), wanted);
    }
    assert_eq!(repeats(arrived), 0);
}

fn repeats(arrived: &[u32]) -> usize {
    arrived.len() - BTreeSet::from_iter(arrived).len()
}

fn missing(world: &World, arrived: &[u32]) -> Vec<u32> {
    let arrived = BTreeSet::from_iter(arrived);
    world.wanted().concat().into_iter().filter(|number| !arrived.contains(number)).collect()
}

/// Lets the forwarder deliver a first batch of each partition over a link without faults.
async fn warm_up(world: &mut World) {
    (0..30).for_each(|_| world.append());
    world.drain().await;
}

#[test]
fn each_record_arrives_once_and_in_order() {
    for scene in [PLAIN, FLEET, without_read(PLAIN), without_read(FLEET)] {
        each_seed(Scene { partitions: 3, hub_partitions: 4, ..scene }, async |world| {
            world.play(|world| world.hub().cluster.logs.push(Log::new())).await;
            assert_once_and_in_order(world, &world.at_hub());
            assert_eq!(world.count(|status| &status.resent_records), 0);
        });
    }
}

#[test]
fn retention_compaction_and_new_leaders_at_the_hub_raise_no_alarm() {
    for scene in [FLEET, without_read(FLEET)] {
        each_seed(scene, async |world| {
            let mishap = |world: &mut World| {
                world.move_leader();
                let log = &mut world.hub().cluster.logs[0];
                if world.dice.one_in(2) {
                    log.trim(log.end - i64::from(world.dice.one_in(2)) * 9);
                } else {
                    log.batches.retain(|_| world.dice.one_in(2));
                }
            };
            world.play(mishap).await;
            let stored = world.hub().stored.clone();
            assert_once_and_in_order(world, &stored);
            assert_eq!(world.count(|status| &status.resent_records), 0);
            assert!(!scene.may_read || world.count(|status| &status.lost_records) == 0);
        });
    }
}

#[test]
fn a_stale_broker_neither_stops_forwarding_nor_raises_an_alarm() {
    for scene in [PLAIN, without_read(PLAIN)] {
        each_seed(scene, async |world| {
            let cut_off = |world: &mut World| {
                let hub = &mut *world.hub();
                if hub.stale.is_none() {
                    hub.stale = Some((hub.cluster.leader, hub.cluster.clone()));
                    hub.cluster.leader ^= 1;
                    hub.cluster.logs.iter_mut().for_each(Log::raise_epoch);
                }
            };
            world.play(cut_off).await;
            assert_once_and_in_order(world, &world.at_hub());
        });
    }
}

#[test]
fn a_stale_broker_whose_epoch_the_forwarder_has_never_seen_raises_no_alarm() {
    each_seed(PLAIN, async |world| {
        warm_up(world).await;
        {
            let hub = &mut *world.hub();
            hub.cluster.logs.iter_mut().for_each(Log::raise_epoch);
            let mut outdated = hub.cluster.clone();
            outdated.leader = 1;
            hub.stale = Some((1, outdated));
            hub.cluster.logs.iter_mut().for_each(Log::raise_epoch);
        }
        (0..10).for_each(|_| world.append());
        sleep(Duration::from_secs(10)).await;

        // A failure sends the next lookup to the stale broker.
        world.hub().breakdown = Some(ErrorCode::NotEnoughReplicas);
        (0..10).for_each(|_| world.append());
        sleep(Duration::from_secs(10)).await;
        world.drain().await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn a_flapping_link_uses_one_producer_id_for_each_partition() {
    each_seed(Scene { has_kills: false, ..FLEET }, async |world| {
        world.play(|world| world.hub().stop()).await;
        assert!(30 < world.hub().connections);
        assert_eq!(world.hub().ids_given, 4);
    });
}

#[test]
fn a_batch_is_not_repeated_because_the_hub_has_forgotten_its_producer() {
    each_seed(Scene { has_late_requests: false, ..FLEET }, async |world| {
        world.play(|world| world.hub().cluster.forget_producers()).await;
        assert_once_and_in_order(world, &world.at_hub());
        assert_eq!(world.count(|status| &status.possible_repeats), 0);
    });
}

#[test]
fn without_the_right_to_read_such_repeats_are_counted() {
    for scene in [PLAIN, FLEET] {
        let scene = Scene { has_late_requests: false, has_kills: false, ..without_read(scene) };
        each_seed(scene, async |world| {
            world.play(|world| world.hub().cluster.forget_producers()).await;
            assert_eq!(missing(world, &world.at_hub()), NONE);
            assert!(repeats(&world.at_hub()) <= world.count(|status| &status.possible_repeats));
        });
    }
}

fn lose_end(world: &mut World) {
    world.restart_hub(1 + world.dice.index(12));
}

#[test]
fn records_that_the_hub_has_lost_arrive_again_once_and_in_order() {
    for scene in [PLAIN, without_read(PLAIN), Scene { has_kills: false, ..FLEET }] {
        each_seed(scene, async |world| {
            world.play(lose_end).await;
            assert_once_and_in_order(world, &world.at_hub());
            assert!(0 < world.count(|status| &status.resent_records));
        });
    }
}

/// The leadership goes to a replica that lags and returns, while the connections last.
#[test]
fn an_answer_shows_a_loss_that_has_ended_no_connection() {
    for scene in [PLAIN, without_read(PLAIN)] {
        each_seed(Scene { has_kills: false, has_late_requests: false, ..scene }, async |world| {
            warm_up(world).await;
            for lost_batches in 1..6 {
                world.hub().cluster.restart(lost_batches);
                (0..10).for_each(|_| world.append());
                sleep(Duration::from_secs(5)).await;
                warm_up(world).await;
            }
            assert_eq!(missing(world, &world.at_hub()), NONE);
            assert!(repeats(&world.at_hub()) <= world.count(|status| &status.possible_repeats));
        });
    }
}

#[test]
fn where_receipts_are_missing_in_a_shared_partition_repeats_and_losses_are_counted() {
    for scene in [FLEET, without_read(FLEET)] {
        each_seed(scene, async |world| {
            world.play(lose_end).await;
            let lost = world.count(|status| &status.lost_records);
            assert!(missing(world, &world.at_hub()).len() <= lost);
            assert!(!scene.may_read || lost == 0);
            assert!(repeats(&world.at_hub()) <= world.count(|status| &status.possible_repeats));
        });
    }
}

#[test]
fn records_that_were_given_up_earlier_take_a_loss_back_no_further() {
    each_seed(Scene { partitions: 1, hub_partitions: 1, ..PLAIN }, async |world| {
        warm_up(world).await;
        (0..30).for_each(|_| world.append());
        let end = world.directory(0).logs[0].end;
        world.gateways[0].server.reset(0, end).await;
        for _ in 0..4 {
            warm_up(world).await;
        }
        let before = world.at_hub();
        world.restart(0, |_| {});
        world.restart_hub(before.len() / 20);
        world.drain().await;
        assert_eq!(world.at_hub(), before);
    });
}

#[test]
fn a_reset_to_any_offset_ends_within_the_log() {
    each_seed(PLAIN, async |world| {
        for offset in [i64::MAX, i64::MAX, i64::MIN, i64::MAX, 1] {
            warm_up(world).await;
            world.gateways[0].server.reset(0, offset).await;
            world.drain().await;
        }
        assert_eq!(missing(world, &world.at_hub()), NONE);
    });
}

#[test]
fn a_hub_that_is_restored_from_before_its_growth_gets_all_once_it_has_grown_again() {
    each_seed(Scene { hub_partitions: 1, ..PLAIN }, async |world| {
        let copy = world.hub().cluster.clone();
        world.hub().cluster.logs.push(Log::new());
        warm_up(world).await;
        world.hub().cluster = copy;
        world.restart_hub(0);
        sleep(Duration::from_secs(60)).await;
        let [problem] = &world.gateways[0].status.problems()[..] else { panic!("one is expected") };
        assert_eq!(problem.remedy, "add partitions to the hub's topic");
        world.hub().cluster.logs.push(Log::new());
        world.drain().await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

/// A restored hub has the leader epochs and gives out the producer ids of the original.
fn copy_or_restore(world: &mut World, copy: &mut Option<Cluster>) {
    world.hub().stop();
    match copy.take() {
        Some(copy) => world.hub().cluster = copy,
        None => *copy = Some(world.hub().cluster.clone()),
    }
    world.hub().cluster.restart(0);
}

#[test]
fn a_restored_hub_gets_all_records_again() {
    each_seed(Scene { has_kills: false, ..FLEET }, async |world| {
        let mut copy = None;
        world.play(|world| copy_or_restore(world, &mut copy)).await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn a_restored_hub_takes_no_new_record_for_a_repeat() {
    each_seed(without_read(Scene { gateways: 4, ..FLEET }), async |world| {
        let mut copy = None;
        world.play(|world| copy_or_restore(world, &mut copy)).await;
        let stored = world.hub().stored.clone();
        assert_eq!(missing(world, &stored), NONE);
    });
}

#[test]
fn a_restore_that_neither_offsets_nor_epochs_show_is_found_by_reading() {
    each_seed(FLEET, async |world| {
        let mut copy = None;
        copy_or_restore(world, &mut copy);
        warm_up(world).await;
        copy_or_restore(world, &mut copy);
        (0..100).for_each(|_| world.append_at_hub());
        world.drain().await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn a_batch_in_doubt_is_no_repeat_of_one_whose_sender_has_got_the_same_id_after_a_restore() {
    each_seed(without_read(FLEET), async |world| {
        world.drain().await;
        let mut copy = None;
        copy_or_restore(world, &mut copy);
        world.hub().breakdown = Some(ErrorCode::RequestTimedOut);
        world.append_one(0);
        sleep(Duration::from_secs(100)).await;
        copy_or_restore(world, &mut copy);
        world.append_one(1);
        world.drain().await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn clones_with_a_batch_in_doubt_give_their_own_records_other_numbers() {
    each_seed(Scene { partitions: 1, hub_partitions: 1, ..without_read(PLAIN) }, async |world| {
        world.drain().await;
        world.hub().breakdown = Some(ErrorCode::RequestTimedOut);
        world.append_one(0);
        sleep(Duration::from_secs(10)).await;
        let image = world.directory(0).clone();
        let clone = world.start(image);
        world.gateways.push(clone);
        world.drain().await;
        (0..2).for_each(|gateway| world.append_one(gateway));
        world.drain().await;
        assert_eq!(missing(world, &world.at_hub()), NONE);
    });
}

#[test]
fn a_new_topic_or_hub_gets_no_history_and_is_mapped_anew() {
    for scene in [FLEET, without_read(FLEET)] {
        each_seed(scene, async |world| {
            let renew = |world: &mut World, partitions| {
                let hub = &mut *world.hub();
                let old = hub.cluster.clone();
                hub.cluster = Cluster::new(old.id, world.dice.topic_id(), partitions);
                match world.dice.below(3) {
                    0 => hub.cluster.producer_ids = old.producer_ids,
                    cluster_id => {
                        hub.cluster.id = cluster_id;
                        hub.stop();
                    }
                }
            };
            world.play(|world| renew(world, 1 + world.dice.index(3))).await;
            let stored = world.hub().stored.clone();
            assert_eq!(missing(world, &stored), NONE);
            assert_eq!(world.count(|status| &status.resent_records), 0);

            renew(world, 2);
            let first = world.next_number + 1;
            warm_up(world).await;
            for (index, log) in world.hub().cluster.logs.iter().enumerate() {
                let arrived = BTreeSet::from_iter(log.records().map(|record| number(&record)));
                let wanted = world.wanted().into_iter().skip(index).step_by(2).flatten();
                assert_eq!(arrived, wanted.filter(|number| first <= *number).collect());
            }
        });
    }
}

#[test]
fn a_missing_topic_holds_up_a_drain_only_at_the_cluster_that_had_it() {
    each_seed(PLAIN, async |world| {
        let rebuild = |world: &World, cluster_id| {
            let hub = &mut *world.hub();
            hub.cluster = Cluster::new(cluster_id, world.dice.topic_id(), 2);
            hub.lacks_topic = true;
            hub.stop();
        };
        warm_up(world).await;
        rebuild(world, 0);
        world.gateways[0].status.request_verification();
        sleep(Duration::from_secs(100)).await;
        assert!(!world.gateways[0].status.is_verified());

        // The pause after those lookups does not delay the one that creates the topic.
        world.append_one(0);
        sleep(Duration::from_secs(4)).await;
        assert_eq!(world.at_hub().len(), 1);

        rebuild(world, 1);
        world.drain().await;
    });
}

#[test]
fn partitions_keep_their_numbers_once_the_hubs_topic_has_grown() {
    each_seed(Scene { hub_partitions: 1, ..PLAIN }, async |world| {
        world.play(|world| world.hub().cluster.logs.resize(2, Log::new())).await;
        let stored = world.hub().stored.clone();
        assert_once_and_in_order(world, &stored);
        warm_up(world).await;
        for (log, wanted) in world.hub().cluster.logs.iter().zip(world.wanted()) {
            assert_eq!(log.records().last().map(|record| number(&record)), wanted.last().copied());
        }
    });
}

#[test]
fn a_trim_under_a_batch_in_doubt_repeats_nothing() {
    for scene in [FLEET, without_read(FLEET)] {
        each_seed(
            Scene { gateways: 1, partitions: 1, has_late_requests: false, ..scene },
            async |world| {
                let trim = |world: &mut World| {
                    let mut directory = world.directory(0);
                    let position =
                        directory.group.values().map(|commit| commit.place.offset).sum::<i64>();
                    directory.logs[0].trim(position + 1 + i64::from(world.dice.one_in(2)));
                };
                world.play(trim).await;
                assert_once_and_in_order(world, &world.at_hub());
            },
        );
    }
}

#[test]
fn only_refused_records_are_skipped() {
    let scene = Scene { settings: &["errors.tolerance=all"], has_refused: true, ..PLAIN };
    each_seed(scene, async |world| {
        world.play(|world| world.hub().names_records ^= true).await;
        assert_once_and_in_order(world, &world.at_hub());
        assert_eq!(world.skips, 0);
    });
}

#[test]
fn a_hub_that_fails_on_all_records_makes_the_forwarder_skip_none() {
    let scene = Scene { settings: &["errors.tolerance=all"], has_late_requests: false, ..PLAIN };
    each_seed(scene, async |world| {
        let toggle = |world: &mut World| {
            let breakdown = &mut world.hub().breakdown;
            *breakdown = breakdown.xor(Some(ErrorCode::UnknownServerError));
        };
        world.play(toggle).await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn a_refused_record_stops_its_partition_until_an_operator_skips_it() {
    each_seed(Scene { has_refused: true, ..PLAIN }, async |world| {
        world.play(|world| world.hub().names_records ^= true).await;
        assert_once_and_in_order(world, &world.at_hub());
        assert!(0 < world.skips);
    });
}

#[test]
fn clones_and_restored_copies_lose_nothing() {
    for scene in [PLAIN, without_read(PLAIN)] {
        each_seed(scene, async |world| {
            let mut backup = None;
            let mishap = |world: &mut World| {
                let index = world.dice.index(world.gateways.len());
                let copy = world.directory(index).clone();
                match backup.replace(copy) {
                    Some(old) if world.gateways.len() < 3 => {
                        let clone = world.start(old);
                        world.gateways.push(clone);
                    }
                    Some(old) => world.restart(index, |directory| *directory = old),
                    None => {}
                }
            };
            world.play(mishap).await;
            assert_eq!(missing(world, &world.at_hub()), NONE);
        });
    }
}

#[test]
fn a_log_that_loses_its_end_or_is_made_anew_loses_no_new_record() {
    each_seed(PLAIN, async |world| {
        let mishap = |world: &mut World| {
            let dice = world.dice.clone();
            world.restart(0, |directory| {
                if dice.one_in(4) {
                    // A last commit outlives the topic.
                    directory.topic_id = dice.topic_id();
                    directory.logs.fill(Log::new());
                } else {
                    directory.logs.iter_mut().for_each(|log| log.lose_end(dice.index(6)));
                }
            });
            (0..8).for_each(|_| world.append());
        };
        world.play(mishap).await;
        assert_eq!(missing(world, &world.at_hub()), NONE);
    });
}

#[test]
fn without_idempotence_each_record_arrives_at_least_once() {
    each_seed(Scene { settings: &["enable.idempotence=false"], ..FLEET }, async |world| {
        world.play(lose_end).await;
        assert_eq!(missing(world, &world.at_hub()), NONE);
        assert_eq!(world.hub().ids_given, 0);
    });
}

#[test]
fn steady_batches_take_no_further_request_and_an_idle_forwarder_falls_silent() {
    each_seed(PLAIN, async |world| {
        warm_up(world).await;
        let counts = |world: &World| {
            let hub = world.hub();
            [hub.batches, world.gateways[0].server.reads.get(), hub.questions]
        };
        let [batches, reads, questions] = counts(world);
        for _ in 0..40 {
            world.append_one(0);
            sleep(Duration::from_secs(2)).await;
        }
        // A pass that tried to send before its commit would have to read each batch again.
        assert_eq!(counts(world), [batches + 40, reads + 40, questions]);

        // The end of a connection that has carried batches causes one verification.
        world.hub().stop();
        sleep(Duration::from_secs(10)).await;
        let connections = world.hub().connections;
        world.hub().stop();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(world.hub().connections, connections);
    });
}

#[test]
fn an_idle_forwarder_makes_up_for_a_crash_of_the_hub() {
    each_seed(PLAIN, async |world| {
        warm_up(world).await;
        (0..10).for_each(|_| world.append());
        sleep(Duration::from_secs(20)).await;
        world.restart_hub(5);
        sleep(Duration::from_secs(20)).await;
        assert_once_and_in_order(world, &world.at_hub());
    });
}

#[test]
fn dead_idle_connections_cost_one_timeout_and_show_as_a_problem() {
    each_seed(PLAIN, async |world| {
        world.hub().brokers = 1;
        warm_up(world).await;
        let connections = world.hub().connections;
        world.hub().first_alive = connections;
        (0..10).for_each(|_| world.append());
        let began = Instant::now();
        let mut has_shown = false;
        while !missing(world, &world.at_hub()).is_empty() {
            sleep(Duration::from_secs(1)).await;
            let is_early = began.elapsed() < Duration::from_secs(40);
            has_shown |= is_early && !world.gateways[0].status.problems().is_empty();
        }
        assert!(has_shown);
        assert!(began.elapsed() < Duration::from_secs(65), "{:?}", began.elapsed());
    });
}
