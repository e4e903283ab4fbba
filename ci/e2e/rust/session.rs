//! Tests Rust's `zookeeper-client`. `session HOSTS PATH` exercises the client's API under a node,
//! prints a line, and continues with the same session after it reads a line from standard input.

use std::io::stdin;
use std::time::Duration;
use zookeeper_client::{
    Acls, AddWatchMode, Client, CreateMode, Error, EventType, MultiWriteError, OneshotWatcher,
    Permission, PersistentWatcher, SessionState,
};

const OPEN: Acls = Acls::anyone_all();

async fn connect(hosts: &str) -> Client {
    let connector = Client::connector().with_session_timeout(Duration::from_secs(20));
    connector.connect(hosts).await.unwrap()
}

async fn expect(watcher: OneshotWatcher, event: EventType, path: &str) {
    let got = watcher.changed().await;
    assert_eq!((got.event_type, &*got.path), (event, path));
}

/// Returns the next node event, skipping the session events that the watcher also reports.
async fn next(watcher: &mut PersistentWatcher) -> (EventType, String) {
    loop {
        let got = watcher.changed().await;
        if got.event_type != EventType::Session {
            return (got.event_type, got.path);
        }
    }
}

async fn run(hosts: &str, root: &str) -> Result<(), Error> {
    let client = connect(hosts).await;
    client.auth("digest", b"ann:owl").await?;
    let [a, b, mine, secret] = ["a", "b", "mine", "secret"].map(|name| format!("{root}/{name}"));

    // All node types.
    let persistent = CreateMode::Persistent.with_acls(OPEN);
    let (stat, _) = client.create(&a, b"1", &persistent).await?;
    assert_eq!((stat.version, stat.data_length), (0, 1));
    let ephemeral = CreateMode::Ephemeral.with_acls(OPEN);
    client.create(&mine, b"", &ephemeral).await?;
    let mut numbers = Vec::new();
    for options in [
        CreateMode::PersistentSequential.with_acls(OPEN),
        CreateMode::EphemeralSequential.with_acls(OPEN),
        CreateMode::PersistentSequential
            .with_acls(OPEN)
            .with_ttl(Duration::from_secs(60)),
    ] {
        let (_, number) = client.create(&format!("{a}/n-"), b"", &options).await?;
        numbers.push(number.into_i64());
    }
    assert_eq!(numbers, [0, 1, 2]);
    let container = CreateMode::Container.with_acls(OPEN);
    client
        .create(&format!("{a}/container"), b"", &container)
        .await?;
    let ttl = persistent.clone().with_ttl(Duration::from_secs(60));
    client.create(&format!("{a}/ttl"), b"", &ttl).await?;
    let child = client.create(&format!("{mine}/x"), b"", &persistent).await;
    assert_eq!(child.unwrap_err(), Error::NoChildrenForEphemerals);
    assert_eq!(
        client.create(&a, b"", &persistent).await.unwrap_err(),
        Error::NodeExists
    );

    // Reads and writes.
    assert_eq!(client.set_data(&a, b"22", Some(0)).await?.version, 1);
    assert_eq!(
        client.set_data(&a, b"", Some(0)).await.unwrap_err(),
        Error::BadVersion
    );
    let (data, stat) = client.get_data(&a).await?;
    assert_eq!(
        (&*data, stat.version, stat.num_children),
        (&b"22"[..], 1, 5)
    );
    let mut children = client.list_children(&a).await?;
    children.sort();
    assert_eq!(
        children,
        [
            "container",
            "n-0000000000",
            "n-0000000001",
            "n-0000000002",
            "ttl"
        ]
    );
    assert_eq!(client.count_descendants_number(&a).await?, 5);
    assert_eq!(client.list_ephemerals(root).await?.len(), 2);
    assert_eq!(client.delete(&a, None).await.unwrap_err(), Error::NotEmpty);
    assert_eq!(client.check_stat(&b).await?, None);
    client.sync(root).await?;

    // Multi-operation transactions.
    let mut writer = client.new_multi_writer();
    writer.add_check_version(&a, 1)?;
    writer.add_create(&b, b"b", &persistent)?;
    writer.add_set_data(&b, b"bb", Some(0))?;
    writer.add_delete(&b, Some(1))?;
    assert_eq!(writer.commit().await.unwrap().len(), 4);
    writer.add_set_data(&a, b"lost", None)?;
    writer.add_delete(&b, None)?;
    let index = 1;
    let source = Error::NoNode;
    let rejected = MultiWriteError::OperationFailed { index, source };
    assert_eq!(writer.commit().await.unwrap_err(), rejected);
    let mut reader = client.new_multi_reader();
    reader.add_get_data(&a)?;
    reader.add_get_children(&a)?;
    assert_eq!(reader.commit().await?.len(), 2);

    // ACLs.
    let own = CreateMode::Persistent.with_acls(Acls::creator_all());
    client.create(&secret, b"owl", &own).await?;
    let (acl, _) = client.get_acl(&secret).await?;
    assert_eq!(
        (acl[0].scheme(), acl[0].permission()),
        ("digest", Permission::ALL)
    );
    assert!(
        client
            .list_auth_users()
            .await?
            .iter()
            .any(|user| user.user() == "ann")
    );
    let stranger = connect(hosts).await;
    stranger.sync(root).await?; // its server may lag behind
    assert_eq!(stranger.get_data(&secret).await.unwrap_err(), Error::NoAuth);
    client
        .set_acl(&secret, &Acls::anyone_read(), Some(0))
        .await?;
    stranger.sync(root).await?;
    assert_eq!(stranger.get_data(&secret).await?.0, b"owl");
    client
        .create(&format!("{secret}/x"), b"", &persistent)
        .await
        .unwrap_err();

    // Test all watch types twice: without a server restart before the event, and then with one.
    for restart in [false, true] {
        let (_, _, data) = client.get_and_watch_data(&a).await?;
        let (_, _, children) = client.get_and_watch_children(root).await?;
        let (_, created) = client.check_and_watch_stat(&b).await?;
        let mut persistent_watch = client.watch(&a, AddWatchMode::Persistent).await?;
        let mut recursive = client
            .watch(root, AddWatchMode::PersistentRecursive)
            .await?;
        if restart {
            let session = client.session_id();
            println!("ready");
            stdin().read_line(&mut String::new()).unwrap();
            while client.state() != SessionState::SyncConnected {
                smol::Timer::after(Duration::from_millis(50)).await;
            }
            assert_eq!(client.session_id(), session);
            let stat = stranger
                .check_stat(&mine)
                .await?
                .expect("an ephemeral node");
            assert_eq!(format!("{session}"), format!("{:#x}", stat.ephemeral_owner));
        }
        client.set_data(&a, b"3", None).await?;
        expect(data, EventType::NodeDataChanged, &a).await;
        let change = (EventType::NodeDataChanged, a.clone());
        assert_eq!(next(&mut persistent_watch).await, change);
        assert_eq!(next(&mut recursive).await, change);
        client.create(&b, b"", &persistent).await?;
        expect(created, EventType::NodeCreated, &b).await;
        expect(children, EventType::NodeChildrenChanged, root).await;
        assert_eq!(
            next(&mut recursive).await,
            (EventType::NodeCreated, b.clone())
        );
        client.delete(&b, None).await?;
    }
    Ok(())
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    smol::block_on(run(&arguments[1], &arguments[2])).unwrap();
}
