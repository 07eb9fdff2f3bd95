# WildFly's own standalone-ha.xml, with JGroups over TCP and DNS_PING in place of multicast.
set -eu
cd /opt/wildfly/standalone
ping='<protocol type="dns.DNS_PING"><property name="dns_query">peers.web</property></protocol>'
sed -i -e 's|stack="udp"|stack="tcp"|' -e "s|<socket-protocol type=\"MPING\".*|$ping|" configuration/standalone-ha.xml

# The image lacks the modules for web services, and there is no proxy to advertise to.
for subsystem in webservices modcluster; do
  sed -i -e "/<extension module=\"org.jboss.as.$subsystem\"/d" \
    -e "/<subsystem xmlns=\"urn:jboss:domain:$subsystem:/,/<\/subsystem>/d" configuration/standalone-ha.xml
done

mkdir -p deployments/counter.war/WEB-INF
cp /cluster/counter.jsp deployments/counter.war
echo '<web-app xmlns="http://xmlns.jcp.org/xml/ns/javaee" version="4.0"><distributable/></web-app>' \
  >deployments/counter.war/WEB-INF/web.xml
touch deployments/counter.war.dodeploy

exec standalone.sh -c standalone-ha.xml -b 0.0.0.0 -bprivate "$HOSTNAME"
