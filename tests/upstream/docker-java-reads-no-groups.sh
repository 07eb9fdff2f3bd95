#!/bin/sh
# docker-java reads a service whose container has `Groups`, a list of texts in the Engine API.
#
# Guess before: it reads every list that the API describes, an empty one at least.
# Seen on 2027-01-04 with docker-java 3.7.1: without the field "read"; with an empty list and with
# one group "MismatchedInputException". Its model has one text there. Swarm leaves an empty list out,
# which hides this until a service has a group.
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
