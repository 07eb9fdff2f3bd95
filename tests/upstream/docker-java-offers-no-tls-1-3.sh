#!/bin/sh
# docker-java with the three files of DOCKER_CERT_PATH, on a Java that speaks TLS 1.3: which versions
# does it offer?
#
# Guess before: those of its Java, as the docker program offers those of its Go.
# Seen on 2027-01-04 with docker-java 3.7.1 on OpenJDK 17: Java's own "[TLSv1.3, TLSv1.2]", and
# docker-java's "[TLSv1.2]". So it cannot reach an endpoint that takes only TLS 1.3.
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
