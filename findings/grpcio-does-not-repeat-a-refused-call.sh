#!/bin/sh
# grpcio and grpc-js: a server resets the first call with REFUSED_STREAM, which says that nothing of
# it was processed, and answers the next one. The clients have their default options.
#
# Guess before: both send the call again by themselves (gRPC's transparent retry), and it succeeds.
# Seen on 2027-01-04: grpc-js 1.14.7 does so ("OK", two calls at the server). grpcio 1.86.1 gives
# its caller UNAVAILABLE after one call.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
python3 -m pip install --quiet --target py grpcio==1.86.1 2>pip.log
npm install --silent --prefix . @grpc/grpc-js@1.14.7
cat > client.py <<'END'
import sys, grpc
try:
    grpc.insecure_channel(sys.argv[1]).unary_unary("/t/Call")(b"x", timeout=20)
    print("OK")
except grpc.RpcError as error:
    print(error.code().name)
END
cat > client.js <<'END'
const grpc = require('@grpc/grpc-js'), same = bytes => bytes;
const client = new grpc.Client(process.argv[2], grpc.credentials.createInsecure());
const options = { deadline: Date.now() + 20000 };
client.makeUnaryRequest('/t/Call', same, same, Buffer.from('x'), options, error => {
  console.log(grpc.status[error ? error.code : 0]);
  client.close();
});
END
# Runs the client that its arguments name, and prints its result and the number of calls.
cat > server.js <<'END'
const http2 = require('http2'), [program, ...args] = process.argv.slice(2);
let calls = 0;
const server = http2.createServer().on('stream', stream => {
  stream.on('error', () => {});
  if (++calls == 1) return stream.close(http2.constants.NGHTTP2_REFUSED_STREAM);
  stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true });
  stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }));
  stream.resume().end(Buffer.alloc(5));
});
server.listen(0, '127.0.0.1', () => {
  args.push(`127.0.0.1:${server.address().port}`);
  require('child_process').execFile(program, args, (error, out) => {
    console.log(error || out.trim(), calls);
    process.exit();
  });
});
END
seen="grpc-js: $(node server.js node client.js)"
seen="$seen; grpcio: $(PYTHONPATH=py node server.js python3 client.py)"
echo "$seen"
[ "$seen" = "grpc-js: OK 2; grpcio: UNAVAILABLE 1" ]
