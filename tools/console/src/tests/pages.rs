//! Every page for an empty, a healthy and a broken cluster, and every action.

use std::collections::{BTreeMap, BTreeSet};

use highwater_broker::EmbeddedBroker;
use highwater_client::{
    Client, NewQueue, NewTopic, Offset, PartitionId, PartitionName, ProducerRecord,
};

use super::reading::attributes;
use super::{Browser, console_of, console_with, create, one_broker, options};
use crate::{Allow, Cluster, Console, address, routes};

const HOSTILE: &str = "<img src=x>/../'\"?#";

async fn write(client: &Client, topic: &str, records: usize) {
    let producer = client.producer().build();
    let values = std::iter::repeat_n("value", records);
    let pending = producer.enqueue_many(topic, Some(PartitionId::new(0)), values);
    pending.await.unwrap().await.unwrap();
}

async fn commit(client: &Client, group: &str, offset: u64) {
    let at = PartitionName::new("orders", PartitionId::new(0));
    let (admin, offsets) = (client.admin(), BTreeMap::from([(at, Offset::new(offset))]));
    admin.set_group_offsets(group, &offsets).await.unwrap();
}

async fn committed(client: &Client, group: &str) -> Option<u64> {
    let positions = client.admin().group_positions(group).await.unwrap();
    Some(positions.first()?.committed?.get())
}

#[test]
fn the_console_reference_lists_every_http_route() {
    let rows = include_str!("../../../../docs/reference/CONSOLE-ROUTES.md").lines();
    let mut listed = BTreeSet::new();
    for row in rows.filter(|row| row.starts_with("| GET") || row.starts_with("| POST")) {
        let cells = row.split('|').map(|cell| cell.trim().trim_matches('`'));
        let cells: Vec<_> = cells.collect();
        let (path, needs) = (cells[2], cells[3].to_lowercase());
        let methods = cells[1].split(", ");
        listed.extend(methods.map(|method| format!("{method} {path} {needs}")));
    }
    let routes =
        routes::all().map(|route| format!("{} {} {}", route.method, route.path, route.needs));
    assert_eq!(listed, routes.collect());
}

#[tokio::test]
async fn an_empty_cluster_shows_how_to_send_the_first_record() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let mut starting = options();
    starting.starting = Some(Box::new("recovering partitions: 120 of 3000"));
    let console = Console::start(starting).unwrap();
    let browser = Browser::new(&console);
    let page = browser.get("/topics").await;
    page.says(503, "120 of 3000");
    let is_live = page.text().contains("data-live");
    assert!(is_live, "the page continues by itself");

    console.connect_to(Cluster::open([broker.address().to_string()]));
    let page = browser.sees("/", "Healthy").await;
    let address = broker.address();
    let command = format!("echo hello | highwater produce greetings -b {address}");
    page.says(200, &command);
    assert!(browser.crawls().await.contains("/access/tokens/create"));
    for missing in [
        "/topics/none/partitions",
        "/groups/none",
        "/queues/none",
        "/queues/none/pause",
        "/queues/none/jobs",
        "/queues/none/dead",
        "/queues/none/discard",
        "/brokers/9",
        "/brokers/x",
        "/topics/%ff",
        "/none",
    ] {
        browser.get(missing).await.says(404, "Not found");
    }
    broker.shutdown().await.unwrap();
    browser.sees("/", "No broker can be reached").await;
}

#[tokio::test]
async fn the_console_can_show_and_modify_topics_groups_and_transactions() {
    let (broker, client) = one_broker().await;
    let (admin, console) = (client.admin(), console_of([broker.address()]));
    let browser = Browser::new(&console);

    let create = "/create-topic?name=orders&partitions=2&settings=retention.ms%3D3d";
    let command = "highwater topic create orders -p 2 -c retention.ms=3d";
    browser.sees(create, command).await;
    let topics = admin.list_topics().await.unwrap();
    assert!(topics.is_empty(), "a preview changes nothing");
    let preview = "2 partitions with 1 replica each";
    browser.does(create, preview).await;
    browser.post(create, &[]).await.says(400, "exists");
    let address = "/topics/orders/add-partitions?to=3";
    browser.does(address, "from 2 to 3").await;
    let address = "/topics/orders/configure?key=retention.ms&value=5d";
    browser.confirms(address, "to 5d", "orders").await;
    browser.sees("/topics/orders/settings", "this topic").await;
    let address = "/topics/orders/configure?key=retention.ms&value=x";
    let reply = browser.post(address, &[]).await;
    reply.says(400, "retention.ms");
    write(&client, "orders", 1_300).await;
    commit(&client, "billing", 96).await;
    commit(&client, HOSTILE, 0).await;
    browser.sees("/topics", "orders311,300").await;
    browser.sees("/groups", "1,204").await;
    let reply = browser.sees(&address::group(HOSTILE), "1,300").await;
    reply.says(200, HOSTILE);

    let mut producer = client.transactional(HOSTILE).build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let record = ProducerRecord::new("orders", "open").partition(PartitionId::new(1));
    transaction.send(record).await.unwrap();
    browser.sees("/transactions", "orders/1 from 0").await;
    let seen = browser.crawls().await;
    assert!(seen.contains("/groups/billing/reset") && seen.contains("/topics/orders/trim"));
    let address = address::with("/transactions/abort", &[("id", HOSTILE)]);
    browser.does(&address, "1 partition").await;
    assert!(transaction.commit().await.is_err());

    // What was shown is set, although the end has moved; but not after the group has moved.
    let reset = "/groups/billing/reset?to=end";
    let shown = browser.sees(reset, "1,204 will never be read").await;
    let plan = attributes(&shown.text(), "name=\"plan\" value=\"").remove(0);
    write(&client, "orders", 10).await;
    let reply = browser.post(reset, &[]).await;
    reply.says(200, "1,214 will never be read");
    let address = "/groups/billing/reset?to=start";
    let reply = browser.post(address, &[("plan", &plan)]).await;
    reply.says(200, "Nothing was changed yet");
    assert_eq!(committed(&client, "billing").await, Some(96));
    commit(&client, "billing", 97).await;
    let reply = browser.post(reset, &[("plan", &plan)]).await;
    reply.says(409, "since the preview");
    assert_eq!(committed(&client, "billing").await, Some(97));
    commit(&client, "billing", 96).await;
    browser.post(reset, &[("plan", &plan)]).await.says(303, "");
    assert_eq!(committed(&client, "billing").await, Some(1_300));

    let address = "/topics/orders/trim?before=1000&partitions=0";
    let preview = "Up to 1,000 records will be deleted";
    browser.confirms(address, preview, "orders").await;
    let address = "/topics/orders/partitions";
    browser.sees(address, "1,0001,310").await;
    // Like the command that the preview shows.
    for to in [999, 1311] {
        let outside = format!("/groups/billing/reset?to={to}&partitions=0");
        browser.sees(&outside, "has the offsets 1000 to 1310").await;
    }
    let address = "/topics/orders/trim?before=1311&partitions=0";
    browser.sees(address, "ends at offset 1310").await;
    browser.sees("/", " internalGroups").await;
    let address = "/groups/billing/forget";
    browser.does(address, "3 partitions of orders").await;
    assert_eq!(committed(&client, "billing").await, None);
    let address = address::group(HOSTILE) + "/delete";
    browser.confirms(&address, "1 partition", HOSTILE).await;
    assert_eq!(committed(&client, HOSTILE).await, None);

    let address = "/topics/orders/delete";
    let mistyped = [("confirm", "order")];
    let reply = browser.acts(address, "3 partitions", &mistyped).await;
    reply.says(400, "type orders");
    let linked = browser.get("/topics/orders/delete?confirm=orders").await;
    assert!(!linked.text().contains("value=\"orders\""));
    browser.confirms(address, "3 partitions", "orders").await;
    assert!(admin.list_topics().await.unwrap().is_empty());
}

#[tokio::test]
async fn an_access_level_hides_links_and_refuses_routes_that_need_a_higher_level() {
    let (broker, client) = one_broker().await;
    create(&client, NewTopic::new("x")).await;
    for level in [Allow::Overview, Allow::Records] {
        let mut options = options();
        options.allow = Some(level);
        let console = console_with(options, Cluster::open([broker.address().to_string()]));
        let browser = Browser::new(&console);
        let seen = browser.crawls().await;
        assert_eq!(seen.contains("/topics/x/browse"), level == Allow::Records);
        for route in routes::all().filter(|route| route.needs > level) {
            let path = route.path.replace(['{', '}'], "");
            assert_eq!(browser.status(route.method, &path).await, 403, "{path}");
        }
    }
    assert!(routes::all().all(|route| route.method == "GET" || route.needs == Allow::Changes));
}

#[tokio::test]
async fn the_overview_names_a_topic_that_does_not_survive_the_loss_of_a_broker() {
    let (cluster, client) = crate::tests::three_brokers().await;
    let console = console_of(cluster.addresses());
    create(&client, NewTopic::new("orders").partitions(1).replicas(2)).await;
    let evidence = "Topic orders has only two replicas";
    Browser::new(&console).sees("/", evidence).await;
}

#[tokio::test]
async fn cluster_pages_and_admin_actions_work_while_a_broker_is_down() {
    let (mut cluster, client) = crate::tests::three_brokers().await;
    let (admin, console) = (client.admin(), console_of(cluster.addresses()));
    let browser = Browser::new(&console);
    create(&client, NewTopic::new("orders").partitions(3).replicas(3)).await;
    create(&client, NewTopic::new("single").partitions(1).replicas(1)).await;
    write(&client, "orders", 10).await;
    browser.sees("/", "Healthy").await;

    let address = "/topics/orders/elect?partition=0";
    browser.does(address, "takes over").await;
    browser.does("/changes/elect", "preferred replica").await;
    browser.does("/changes/balance", "share").await;
    browser.does("/changes/cancel", "Balancing ends").await;
    let resized = NewTopic::new("resized").partitions(2).replicas(1);
    admin.create_topic(resized).await.unwrap();
    let resize = |to: u16| format!("/topics/resized/set-replicas?to={to}");
    browser.does(&resize(3), "from 1 to 3 replicas").await;
    let reply = browser.post(&resize(4), &[]).await;
    reply.says(400, "needs 4 brokers");
    browser.does(&resize(2), "from 3 to 2 replicas").await;
    browser.sees(&resize(1), "from 2 to 1 replica").await;
    admin.delete_topic("resized").await.unwrap();
    let dead = cluster.broker(2).running().node_id();
    let address = format!("/brokers/{dead}/log-level?filter=debug&all=1");
    browser.sees(&address, "Configured").await;
    browser.sees(&address, "log-level all debug").await;
    browser.post(&address, &[]).await.says(400, "is embedded");
    let address = format!("/brokers/{dead}/drain");
    browser.does(&address, "replica").await;
    browser.sees("/brokers", "draining").await;
    let address = format!("/brokers/{dead}/undrain");
    browser.does(&address, "again").await;
    let reply = browser.post(&format!("/brokers/{dead}/remove"), &[]).await;
    reply.says(409, "is running");

    cluster.kill(2).await.unwrap();
    browser.sees("/", "Degraded").await;
    browser.sees("/brokers", "down").await;
    browser.sees("/changes", "Absent brokers").await;
    browser.sees("/changes", "No other broker can take").await;
    browser.sees("/", "on 2 of 3 brokers").await;
    let address = "/topics/orders/partitions";
    browser.sees(address, &format!("{dead} down")).await;
    browser.sees("/topics?troubled=1", "orders").await;
    browser.crawls().await;

    let others = [0, 1].map(|at| cluster.broker(at).running().node_id());
    let single = admin.describe_topic("single").await.unwrap().partitions[0].replicas[0];
    let to = others.iter().find(|node| **node != single).unwrap();
    if single != dead {
        let address = format!("/topics/single/move?replicas={to}");
        browser.does(&address, "is copied").await;
        let address = "/topics/single/partitions";
        browser.sees(address, &format!("Broker {to}")).await;
    }
    let address = format!("/changes/voters?voters={},{}", others[0], others[1]);
    browser.does(&address, "loss of 0 voters").await;
    let remove = format!("/brokers/{dead}/remove?force=1");
    let id = dead.to_string();
    browser.confirms(&remove, "are rebuilt", &id).await;
    browser.sees_no("/brokers", &format!("Broker {dead}")).await;
}

#[tokio::test]
async fn the_broker_page_shows_the_work_of_its_disk_by_kind() {
    let (broker, client) = one_broker().await;
    let orders = NewTopic::new("orders").config("durability", "synced");
    create(&client, orders).await;
    write(&client, "orders", 7).await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let address = format!("/brokers/{}", broker.running().node_id());
    let page = browser.sees(&address, "Waited for turns").await.text();
    assert!(page.contains("<td>commit</td>"), "{page}");
}

#[tokio::test]
async fn the_partitions_page_shows_the_upload_progress_of_a_tiered_topic() {
    let (broker, client) = one_broker().await;
    let tiered = NewTopic::new("orders").config("tiered", "on");
    create(&client, tiered.config("tier.upload.interval", "100ms")).await;
    create(&client, NewTopic::new("plain")).await;
    write(&client, "orders", 7).await;
    write(&client, "plain", 7).await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let page = browser
        .sees("/topics/orders/partitions", "Pending0 B")
        .await;
    // Partition 0 is local from offset 0, and stored to offset 7.
    page.says(200, "Oldest pendingState007");
    browser
        .sees_no("/topics/plain/partitions", "Tiered storage")
        .await;
}

#[tokio::test]
async fn the_console_can_show_pause_redrive_and_delete_a_queue() {
    let (broker, client) = one_broker().await;
    let (admin, console) = (client.admin(), console_of([broker.address()]));
    let browser = Browser::new(&console);
    create(&client, NewTopic::new("orders")).await;
    write(&client, "orders", 1).await;
    create(&client, NewTopic::new("failed")).await;
    let new = NewQueue::new(HOSTILE)
        .topic("orders")
        .config("dead.letters", "failed");
    admin.create_queue(new).await.unwrap();
    browser.sees("/queues", "no workers01000").await;
    let at = |page: &str| address::queue(HOSTILE) + page;
    let mut jobs = client.queue(HOSTILE).build().await.unwrap();
    let job = jobs.next().await.unwrap().unwrap();
    let page = browser.sees(&at(""), "Leased1").await;
    assert!(page.text().contains("href=\"/topics/failed\""));
    assert!(!page.text().contains("<img src=x"));
    job.reject("no address").await.unwrap();
    browser.sees(&at(""), "orders/01100001").await;
    jobs.close().await;

    browser.does(&at("/pause"), "no more records").await;
    browser.sees("/queues", "paused").await;
    browser.does(&at("/resume"), "records again").await;
    browser
        .does(&at("/redrive"), "1 dead letter will be redriven")
        .await;
    browser.sees("/queues", "no workers01000").await;
    browser.confirms(&at("/delete"), "1 record", HOSTILE).await;
    browser.sees("/queues", "No queues yet").await;
}

#[tokio::test]
async fn the_pages_of_a_topic_name_the_queues_that_read_it() {
    let (broker, client) = one_broker().await;
    for (topic, records) in [("orders", 3), ("refunds", 5), ("failed", 1)] {
        create(&client, NewTopic::new(topic).partitions(1)).await;
        write(&client, topic, records).await;
    }
    commit(&client, "billing", 1).await;
    let both = NewQueue::new(HOSTILE).topics(["orders", "refunds"]);
    let late = NewQueue::new("late")
        .topic("orders")
        .config("start", "latest");
    for queue in [both, late] {
        let queue = queue.config("dead.letters", "failed");
        client.admin().create_queue(queue).await.unwrap();
    }
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let trim = "/topics/orders/trim?before=2";
    for (path, words) in [
        ("/topics", " queue late queue billing"),
        ("/topics/orders/delete", " reads it, and has 3 unfinished"),
        (trim, " reads this topic, and loses up to 2 unfinished"),
        ("/topics/failed/delete", " keeps its dead letters in it"),
    ] {
        let page = browser.sees(path, &format!("{HOSTILE}{words}")).await;
        assert!(!page.text().contains("<img src=x"), "{path}");
    }
    browser
        .sees(trim, "late reads this topic, and has finished")
        .await;
    let tab = browser.sees("/topics/orders/groups", "no workers03").await;
    tab.says(200, HOSTILE);
    tab.says(200, "billing");
    browser.sees("/topics/refunds/groups", "no workers05").await;
    browser.sees("/topics/failed/groups", "No group has").await;
}

#[tokio::test]
async fn the_console_deletes_a_protected_topic_only_after_its_setting_is_changed() {
    let (broker, client) = one_broker().await;
    create(&client, NewTopic::new("ledger").config("protected", "on")).await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let address = "/topics/ledger/delete";
    browser.get(address).await.says(200, "ledger is protected");
    let sent = browser.post(address, &[("confirm", "ledger")]).await;
    sent.says(400, "ledger is protected");

    let lift = "/topics/ledger/configure?key=protected&value=off";
    browser.does(lift, "changes from").await;
    browser.confirms(address, "1 partition", "ledger").await;
    assert!(client.admin().list_topics().await.unwrap().is_empty());
}

#[tokio::test]
async fn the_console_removes_no_protected_records() {
    let (broker, client) = one_broker().await;
    create(
        &client,
        NewTopic::new("ledger").config("protected", "records"),
    )
    .await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    for address in [
        "/topics/ledger/trim?before=end",
        "/topics/ledger/configure?key=retention.ms&value=1s",
    ] {
        browser.get(address).await.says(200, "protected=records");
        let sent = browser.post(address, &[("confirm", "ledger")]).await;
        sent.says(400, "protected=records");
    }
}
