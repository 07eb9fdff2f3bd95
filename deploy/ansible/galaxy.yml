namespace: orch
name: cluster
version: 0.4.0
readme: README.md
authors: [The Orch authors]
description: Services, nodes, stacks and all other objects of an Orch cluster, with check and diff mode
license: [Apache-2.0]
dependencies: {}
