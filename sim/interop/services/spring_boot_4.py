"""Services with Spring Boot 4."""

from spring_services import LEVELS, SpringServices


class SpringBoot4(SpringServices):
    title = "Spring Boot 4"
    examples = [f"spring-{level}" for level in LEVELS]
