"""The same services with Spring Boot 3.5, and the same jar of the starter."""

from java_examples import BOOT_3
from spring_services import LEVELS, SpringServices


class SpringBoot3(SpringServices):
    title = "Spring Boot 3"
    examples = [f"spring-{level}{BOOT_3}" for level in LEVELS]
