//! A leader that is killed and started again at once is replaced before it has recovered its partitions, and long before
//! its session ends.

use std::path::PathBuf;
use std::process::{Child, Command};

use highwater_tests::cluster_process::{ClusterProcess, LONG_ELECTION_TIMEOUT, quick_but};
use highwater_tests::rot::dir_of_topic;
use highwater_tests::scene::{Plan, Scene};

/// A broker whose recovery never ends: a file of one of its partitions is a pipe without a writer.
struct Recovering {
    process: Child,
    file: PathBuf,
    content: Vec<u8>,
}

impl Recovering {
    fn start(scene: &Scene, broker: usize) -> Self {
        let dir = dir_of_topic(scene.cluster.data_dir(broker), &scene.topic_id.to_string());
        let file = dir.join("partition.toml");
        let content = std::fs::read(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        let made = Command::new("mkfifo").arg(&file).status();
        assert!(made.unwrap().success());
        Self {
            process: scene.cluster.spawn(broker),
            file,
            content,
        }
    }
}

impl Drop for Recovering {
    fn drop(&mut self) {
        // If the repair fails, so does the next start.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = std::fs::remove_file(&self.file);
        let _ = std::fs::write(&self.file, &self.content);
    }
}

fn registrations(scene: &Scene) -> usize {
    let logs = (0..3).map(|broker| scene.cluster.log(broker));
    logs.map(|log| log.matches("broker registered").count())
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_leader_is_replaced_before_its_log_recovery_finishes() {
    let settings = quick_but(&["cluster.session.timeout=10m", LONG_ELECTION_TIMEOUT]);
    let plan = Plan::new(3, &[("durability", "replicated")]);
    let mut scene = Scene::set_up(ClusterProcess::start(3, &settings), plan).await;
    scene.health.voters(3).await;
    for is_controller in [false, true] {
        let victim = scene.health.controller_or_other(is_controller).await;
        scene.give_lead(0, victim).await;
        scene.progress(50).await;
        let before = registrations(&scene);

        scene.kill(victim);
        let mut recovering = Recovering::start(&scene, victim);
        scene.others_lead(victim).await;
        // The producers have to leave a broker that accepts their connections and is busy.
        scene.progress(50).await;
        assert_eq!(recovering.process.try_wait().unwrap(), None);
        assert_eq!(registrations(&scene), before);

        drop(recovering);
        scene.restart(victim);
        scene.health.whole(highwater_tests::scene::TOPIC).await;
    }
    scene.wind_up().await;
}
