package step;

import java.net.URI;
import java.security.MessageDigest;
import java.util.HexFormat;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.http.HttpHeaders;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.*;

@SpringBootApplication
@RestController
public class Step {
    public static void main(String[] args) {
        SpringApplication.run(Step.class, args);
    }

    @PostMapping("/")
    ResponseEntity<byte[]> step(@RequestHeader HttpHeaders headers, @RequestBody(required = false) byte[] body) throws Exception {
        byte[] data = body == null ? new byte[0] : body;
        if (headers.getFirst("sidestep-claim") != null) {
            try (var link = URI.create(headers.getFirst("ce-dataref")).toURL().openStream()) {
                data = link.readAllBytes();
            }
        }
        System.out.println("got " + data.length + " bytes");
        var answer = ResponseEntity.ok().header("ce-sha256", HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(data)));
        headers.forEach((name, values) -> {
            if (name.matches("(?i)ce-.*|content-type")) answer.header(name, values.get(0));
        });
        return answer.body(body);
    }
}
