// A proxy before PostgreSQL, which breaks a connection at the statement that asks for it:
//
//   RAISE NOTICE 'wire: cut'        both ends are closed
//   RAISE NOTICE 'wire: silence'    both ends stay open, and nothing passes any more
//
// SIGUSR2 cuts all connections.  SIGHUP closes only their ends at the server, and leaves the clients in silence.
//
// Usage: node wire.mjs PORT SERVER_PORT, both on 127.0.0.1

import net from 'node:net';

const [port, serverPort] = process.argv.slice(2).map(Number);
const cuts = new Set();
const desertions = new Set();

net.createServer({ noDelay: true }, (client) => {
  const server = net.connect({ host: '127.0.0.1', port: serverPort, noDelay: true });
  let silent = false;
  const cut = () => {
    cuts.delete(cut);
    client.destroy();
    server.destroy();
  };

  cuts.add(cut);
  desertions.add(() => {
    silent = true;
    server.destroy();
  });
  for (const [from, to] of [[client, server], [server, client]]) {
    from.on('data', (data) => {
      silent ||= data.includes('wire: silence');
      if (data.includes('wire: cut')) cut();
      else if (!silent) to.write(data);
    });
    from.on('error', () => {});
    from.on('close', () => {
      if (!silent) to.end();
    });
  }
}).listen(port, '127.0.0.1', () => console.log('listening'));

process.on('SIGHUP', () => {
  desertions.forEach((desert) => desert());
  desertions.clear();
});

process.on('SIGUSR2', () => {
  cuts.forEach((cut) => cut());
  console.log('all cut');
});
