# Helper, sourced by the docker-java scripts: downloads docker-java 3.7.1 into a temporary working
# directory. `run FILE ARGS...` runs a Java source file with it. Requires Maven and Java 17.
set -eu
work=$(mktemp -d /var/tmp/finding.XXXXXX)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat > pom.xml <<'END'
<project><modelVersion>4.0.0</modelVersion>
<groupId>finding</groupId><artifactId>finding</artifactId><version>1</version>
<dependencies><dependency>
<groupId>com.github.docker-java</groupId><artifactId>docker-java-core</artifactId><version>3.7.1</version>
</dependency></dependencies></project>
END
mvn --quiet --batch-mode -Dmaven.repo.local="$work/maven" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath -Dmdep.outputFile=classpath
run() { java -cp "$(cat classpath)" "$@" 2>java.log; }
