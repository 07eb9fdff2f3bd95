#!/bin/sh
# A servlet answers a 300 kB POST with 403 and flushes the response without reading the body. The
# client has sent the whole body.
#
# Expected: the connection stays open, or the response has `Connection: close`.
# Observed with Jetty 12.0.16: the connection is closed without that header, so a pool reuses it for
# the next request. Tomcat 10.1.34 keeps it open.
#
# Requires Maven, Java 17 and Python.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'kill "${server:-}" 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"
cat > pom.xml <<'END'
<project><modelVersion>4.0.0</modelVersion>
<groupId>finding</groupId><artifactId>finding</artifactId><version>1</version><dependencies>
<dependency><groupId>org.eclipse.jetty.ee10</groupId><artifactId>jetty-ee10-servlet</artifactId>
<version>12.0.16</version></dependency>
<dependency><groupId>org.apache.tomcat.embed</groupId><artifactId>tomcat-embed-core</artifactId>
<version>10.1.34</version></dependency>
</dependencies></project>
END
mvn --quiet --batch-mode -Dmaven.repo.local="$work/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath -Dmdep.outputFile=classpath
cat > Servers.java <<'END'
import jakarta.servlet.http.*;
import org.apache.catalina.startup.Tomcat;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

public class Servers extends HttpServlet {
    protected void service(HttpServletRequest request, HttpServletResponse answer) throws java.io.IOException {
        answer.setStatus(403);
        answer.setContentLength(0);
        answer.flushBuffer();
    }

    public static void main(String[] none) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setPort(0);
        tomcat.getConnector().setProperty("address", "127.0.0.1");
        Tomcat.addServlet(tomcat.addContext("", null), "refuse", new Servers()).addMapping("/*");
        tomcat.start();
        var jetty = new Server(new java.net.InetSocketAddress("127.0.0.1", 0));
        var context = new ServletContextHandler();
        context.addServlet(new Servers(), "/*");
        jetty.setHandler(context);
        jetty.start();
        System.out.println(tomcat.getConnector().getLocalPort() + " " + jetty.getURI().getPort());
        jetty.join();
    }
}
END
cat > client.py <<'END'
import socket, sys
for port in sys.argv[1:]:
    server = socket.create_connection(("127.0.0.1", int(port)), timeout=20)
    server.sendall(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 300000\r\n\r\n" + b"x" * 300000)
    head = server.recv(4096).decode()
    server.settimeout(2)
    try:
        end = "kept" if server.recv(1) else "closed"
    except ConnectionResetError:
        end = "closed"
    except TimeoutError:
        end = "kept"
    print(head.split()[1], "announced" if "connection: close" in head.lower() else "unannounced", end)
END
mkfifo ports
java -cp "$(cat classpath)" Servers.java >ports 2>java.log &
server=$!
read -r tomcat jetty <ports
seen=$(python3 client.py "$tomcat" "$jetty" | paste -sd ,)
echo "$seen"
[ "$seen" = "403 unannounced kept,403 unannounced closed" ]
