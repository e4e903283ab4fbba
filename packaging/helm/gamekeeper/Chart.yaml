apiVersion: v2
name: gamekeeper
description: A ZooKeeper-compatible coordination server
type: application
# packaging/release.sh checks that both versions equal the one in Cargo.toml.
version: 0.2.0
appVersion: 0.2.0
keywords: [zookeeper, coordination]
