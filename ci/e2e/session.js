// Tests Node's node-zookeeper-client. `node session.js HOSTS PATH` exercises the client's API under
// a node, prints a line, and continues with the same session after it reads a line from standard
// input.

const { deepStrictEqual: expect, rejects } = require('node:assert');
const { once } = require('node:events');
const { createClient, ACL, CreateMode, Exception, State } = require('node-zookeeper-client');

const [hosts, root] = process.argv.slice(2);
const [a, b, mine, secret] = ['a', 'b', 'mine', 'secret'].map((name) => `${root}/${name}`);
const bytes = (text) => Buffer.from(text);

async function connect() {
  const client = createClient(hosts, { sessionTimeout: 20000 });
  client.connect();
  await once(client, 'connected');
  // Calls a method and returns the values that its callback gets.
  const ask = (method, ...values) => new Promise((resolve, reject) => {
    client[method](...values, (error, ...response) => (error ? reject(error) : resolve(response)));
  });
  return [client, ask];
}

// Returns the response to a request with a watch, and the watch event.
async function watch(ask, method, path) {
  let fire;
  const event = new Promise((resolve) => { fire = resolve; });
  await ask(method, path, fire);
  return async () => { const { name } = await event; return name; };
}

async function main() {
  const [client, ask] = await connect();
  client.addAuthInfo('digest', bytes('ann:owl'));

  // All node types.
  expect(await ask('create', a, bytes('1')), [a]);
  expect(await ask('create', mine, CreateMode.EPHEMERAL), [mine]);
  expect(await ask('create', `${a}/n-`, CreateMode.PERSISTENT_SEQUENTIAL), [`${a}/n-0000000000`]);
  expect(await ask('create', `${a}/n-`, CreateMode.EPHEMERAL_SEQUENTIAL), [`${a}/n-0000000001`]);
  await rejects(ask('create', `${mine}/x`), { code: Exception.NO_CHILDREN_FOR_EPHEMERALS });
  await rejects(ask('create', a), { code: Exception.NODE_EXISTS });

  // Reads and writes.
  expect((await ask('setData', a, bytes('22'), 0))[0].version, 1);
  await rejects(ask('setData', a, bytes('3'), 0), { code: Exception.BAD_VERSION });
  const [data, stat] = await ask('getData', a);
  expect([data.toString(), stat.version, stat.numChildren], ['22', 1, 2]);
  expect((await ask('getChildren', a))[0].sort(), ['n-0000000000', 'n-0000000001']);
  await rejects(ask('remove', a), { code: Exception.NOT_EMPTY });
  expect(await ask('exists', b), [null]);

  // Multi-operation transactions.
  const several = (transaction) => new Promise((resolve) => {
    transaction.commit((error, results) => resolve([error?.code, results.length]));
  });
  expect(await several(client.transaction().check(a, 1).create(b).setData(b, bytes('b')).remove(b, 1)),
    [undefined, 4]);
  expect(await several(client.transaction().setData(a, bytes('lost')).remove(b)), [Exception.NO_NODE, 2]);

  // ACLs.
  await ask('create', secret, bytes('owl'), ACL.CREATOR_ALL_ACL);
  expect((await ask('getACL', secret))[0][0].id.scheme, 'digest');
  const [stranger, askAsStranger] = await connect();
  // The stranger's server may lag. This client has no sync, but it sees everything that precedes
  // its own write.
  const catchUp = () => askAsStranger('setData', root, bytes(''));
  await catchUp();
  await rejects(askAsStranger('getData', secret), { code: Exception.NO_AUTH });
  expect((await ask('setACL', secret, ACL.READ_ACL_UNSAFE, 0))[0].aversion, 1);
  await catchUp();
  expect((await askAsStranger('getData', secret))[0], bytes('owl'));

  // All watch types: first without a server restart before the event, then with one.
  for (const restart of [false, true]) {
    const changed = await watch(ask, 'getData', a);
    const children = await watch(ask, 'getChildren', root);
    const created = await watch(ask, 'exists', b);
    if (restart) {
      const session = client.getSessionId();
      console.log('ready');
      await once(process.stdin, 'data');
      for (const each of [client, stranger]) {
        if (each.getState() !== State.SYNC_CONNECTED) await once(each, 'connected');
      }
      expect(client.getSessionId(), session);
      expect((await askAsStranger('exists', mine))[0].ephemeralOwner, session);
    }
    await ask('setData', a, bytes('3'));
    expect(await changed(), 'NODE_DATA_CHANGED');
    await ask('create', b);
    expect(await created(), 'NODE_CREATED');
    expect(await children(), 'NODE_CHILDREN_CHANGED');
    await ask('remove', b);
  }
}

main().then(() => process.exit(0));
