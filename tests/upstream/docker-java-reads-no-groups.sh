#!/bin/sh
# docker-java parses a service whose container spec has `Groups`, a list of strings in the Engine
# API.
#
# Expected: the list is parsed, at least when it is empty.
# Observed with docker-java 3.7.1: MismatchedInputException for an empty list and for one group,
# because its model has a single string there. Swarm omits an empty list, which hides the bug until
# a service has a group.
. "$(dirname "$0")/docker-java.sh"
cat > Read.java <<'END'
import com.github.dockerjava.api.model.Service;
import com.github.dockerjava.core.DockerClientConfig;

public class Read {
    public static void main(String[] containers) {
        for (String container : containers) {
            String service = "{\"Spec\":{\"TaskTemplate\":{\"ContainerSpec\":" + container + "}}}";
            try {
                DockerClientConfig.getDefaultObjectMapper().readValue(service, Service.class);
                System.out.print("read ");
            } catch (Exception error) {
                System.out.print(error.getClass().getSimpleName() + " ");
            }
        }
    }
}
END
seen=$(run Read.java '{"Image":"web"}' '{"Image":"web","Groups":[]}' '{"Image":"web","Groups":["20"]}')
echo "$seen"
[ "$seen" = "read MismatchedInputException MismatchedInputException " ]
