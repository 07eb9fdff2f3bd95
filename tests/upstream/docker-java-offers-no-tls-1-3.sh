#!/bin/sh
# docker-java loads the three files in DOCKER_CERT_PATH on a JVM that supports TLS 1.3.
#
# Expected: the client offers the JVM's TLS versions.
# Observed with docker-java 3.7.1 on OpenJDK 17: the JVM offers TLS 1.3 and 1.2, docker-java only
# TLS 1.2. It cannot connect to an endpoint that requires TLS 1.3.
. "$(dirname "$0")/docker-java.sh"
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=finding -keyout key.pem -out cert.pem 2>openssl.log
cp cert.pem ca.pem
cat > Offer.java <<'END'
import com.github.dockerjava.core.LocalDirectorySSLConfig;
import java.util.List;
import javax.net.ssl.SSLContext;

public class Offer {
    public static void main(String[] none) throws Exception {
        for (var tls : List.of(SSLContext.getDefault(), new LocalDirectorySSLConfig(".").getSSLContext())) {
            System.out.print(List.of(tls.getDefaultSSLParameters().getProtocols()));
        }
    }
}
END
seen=$(run Offer.java)
echo "$seen"
[ "$seen" = "[TLSv1.3, TLSv1.2][TLSv1.2]" ]
